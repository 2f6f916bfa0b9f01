// The packing of allreduce/packing.go, with AVX2. No branch depends on a group's width, which is unpredictable.
#include <immintrin.h>

#include <array>
#include <bit>
#include <cstdint>
#include <cstring>

#include "dispatch.h"
#include "ops.h"

#define MP_AVX2 [[gnu::always_inline, gnu::target("avx2")]] inline

namespace {

constexpr int64_t kGroup = 32;  // integers, and bytes of a plane
constexpr int64_t kGroupsPerBlock = MP_FIXED_BLOCK / kGroup;
constexpr int kSwapMiddleQuarters = 0xd8;

struct Vector {
  __m256i bits;
};

// A group of integers of Size bytes, or its byte planes.
template <int Size>
using Group = std::array<Vector, Size>;

MP_AVX2 __m256i load(const uint8_t *from) { return _mm256_loadu_si256(reinterpret_cast<const __m256i_u *>(from)); }

MP_AVX2 void store(uint8_t *to, __m256i v) { _mm256_storeu_si256(reinterpret_cast<__m256i_u *>(to), v); }

MP_AVX2 __m256i shuffle_halves(__m256i v, __m128i order) { return _mm256_shuffle_epi8(v, _mm256_broadcastsi128_si256(order)); }

template <int Size>
MP_AVX2 __m256i encode_zigzag(__m256i v) {
  if constexpr (Size == 1) return _mm256_add_epi8(v, v) ^ _mm256_cmpgt_epi8(_mm256_setzero_si256(), v);
  if constexpr (Size == 2) return _mm256_add_epi16(v, v) ^ _mm256_srai_epi16(v, 15);
  return _mm256_add_epi32(v, v) ^ _mm256_srai_epi32(v, 31);
}

template <int Size>
MP_AVX2 __m256i decode_zigzag(__m256i v) {
  if constexpr (Size == 1) {
    const __m256i one = _mm256_set1_epi8(1);
    return (_mm256_srli_epi16(v, 1) & _mm256_set1_epi8(0x7f)) ^ _mm256_cmpeq_epi8(v & one, one);
  }
  if constexpr (Size == 2) return _mm256_srli_epi16(v, 1) ^ _mm256_srai_epi16(_mm256_slli_epi16(v, 15), 15);
  return _mm256_srli_epi32(v, 1) ^ _mm256_srai_epi32(_mm256_slli_epi32(v, 31), 31);
}

template <int Size>
MP_AVX2 int64_t measure_width(const Group<Size> &codes) {
  __m256i any = codes[0].bits;
  for (int i = 1; i < Size; i++) any |= codes[i].bits;
  const __m128i half = _mm256_castsi256_si128(any) | _mm256_extracti128_si256(any, 1);
  auto word = static_cast<uint64_t>(_mm_cvtsi128_si64(half | _mm_unpackhi_epi64(half, half)));
  for (int shift = 32; shift >= 8 * Size; shift /= 2) word |= word >> shift;
  word &= (uint64_t{1} << (8 * Size)) - 1;
  return static_cast<int64_t>(std::bit_width(2 * word + 1)) - 1;
}

template <int Size>
MP_AVX2 Group<Size> split_into_planes(Group<Size> g) {
  if constexpr (Size == 2) {
    for (Vector &v : g) v.bits = shuffle_halves(v.bits, _mm_setr_epi8(0, 2, 4, 6, 8, 10, 12, 14, 1, 3, 5, 7, 9, 11, 13, 15));
    g = {{{_mm256_unpacklo_epi64(g[0].bits, g[1].bits)}, {_mm256_unpackhi_epi64(g[0].bits, g[1].bits)}}};
    for (Vector &v : g) v.bits = _mm256_permute4x64_epi64(v.bits, kSwapMiddleQuarters);
  }
  if constexpr (Size == 4) {
    for (Vector &v : g) v.bits = shuffle_halves(v.bits, _mm_setr_epi8(0, 4, 8, 12, 1, 5, 9, 13, 2, 6, 10, 14, 3, 7, 11, 15));
    const __m256i low01 = _mm256_unpacklo_epi32(g[0].bits, g[1].bits);
    const __m256i low23 = _mm256_unpacklo_epi32(g[2].bits, g[3].bits);
    const __m256i high01 = _mm256_unpackhi_epi32(g[0].bits, g[1].bits);
    const __m256i high23 = _mm256_unpackhi_epi32(g[2].bits, g[3].bits);
    g = {{{_mm256_unpacklo_epi64(low01, low23)},
          {_mm256_unpackhi_epi64(low01, low23)},
          {_mm256_unpacklo_epi64(high01, high23)},
          {_mm256_unpackhi_epi64(high01, high23)}}};
    for (Vector &v : g) v.bits = _mm256_permutevar8x32_epi32(v.bits, _mm256_setr_epi32(0, 4, 1, 5, 2, 6, 3, 7));
  }
  return g;
}

template <int Size>
MP_AVX2 Group<Size> join_planes(Group<Size> g) {
  if constexpr (Size == 2) {
    for (Vector &v : g) v.bits = _mm256_permute4x64_epi64(v.bits, kSwapMiddleQuarters);
    g = {{{_mm256_unpacklo_epi8(g[0].bits, g[1].bits)}, {_mm256_unpackhi_epi8(g[0].bits, g[1].bits)}}};
  }
  if constexpr (Size == 4) {
    for (Vector &v : g) v.bits = _mm256_permutevar8x32_epi32(v.bits, _mm256_setr_epi32(0, 2, 4, 6, 1, 3, 5, 7));
    const __m256i low01 = _mm256_unpacklo_epi8(g[0].bits, g[1].bits);
    const __m256i low23 = _mm256_unpacklo_epi8(g[2].bits, g[3].bits);
    const __m256i high01 = _mm256_unpackhi_epi8(g[0].bits, g[1].bits);
    const __m256i high23 = _mm256_unpackhi_epi8(g[2].bits, g[3].bits);
    g = {{{_mm256_unpacklo_epi16(low01, low23)},
          {_mm256_unpackhi_epi16(low01, low23)},
          {_mm256_unpacklo_epi16(high01, high23)},
          {_mm256_unpackhi_epi16(high01, high23)}}};
  }
  return g;
}

// Exchanges the bits of mask with those Distance above them.
template <int Distance>
MP_AVX2 __m256i swap_bits(__m256i v, int64_t mask) {
  const __m256i differences = (v ^ _mm256_srli_epi64(v, Distance)) & _mm256_set1_epi64x(mask);
  return v ^ differences ^ _mm256_slli_epi64(differences, Distance);
}

// Transposes each 8 bytes as a matrix of bits.
MP_AVX2 __m256i transpose_bits(__m256i v) {
  v = swap_bits<7>(v, 0x00aa00aa00aa00aa);
  v = swap_bits<14>(v, 0x0000cccc0000cccc);
  return swap_bits<28>(v, 0x00000000f0f0f0f0);
}

MP_AVX2 __m256i split_into_bit_planes(__m256i bytes) {
  __m256i v = shuffle_halves(transpose_bits(bytes), _mm_setr_epi8(0, 8, 1, 9, 2, 10, 3, 11, 4, 12, 5, 13, 6, 14, 7, 15));
  v = _mm256_permute4x64_epi64(v, kSwapMiddleQuarters);
  return shuffle_halves(v, _mm_setr_epi8(0, 1, 8, 9, 2, 3, 10, 11, 4, 5, 12, 13, 6, 7, 14, 15));
}

MP_AVX2 __m256i join_bit_planes(__m256i planes) {
  __m256i v = shuffle_halves(planes, _mm_setr_epi8(0, 1, 4, 5, 8, 9, 12, 13, 2, 3, 6, 7, 10, 11, 14, 15));
  v = _mm256_permute4x64_epi64(v, kSwapMiddleQuarters);
  return transpose_bits(shuffle_halves(v, _mm_setr_epi8(0, 2, 4, 6, 8, 10, 12, 14, 1, 3, 5, 7, 9, 11, 13, 15)));
}

// Returns the end of the packed group. It writes whole planes beyond that, which the next group overwrites.
template <int Size>
MP_AVX2 uint8_t *pack_group(uint8_t *packed, const uint8_t *integers) {
  Group<Size> g;
  for (int i = 0; i < Size; i++) g[i].bits = encode_zigzag<Size>(load(integers + (i * kGroup)));
  const int64_t width = measure_width<Size>(g);
  *packed++ = static_cast<uint8_t>(width);

  g = split_into_planes<Size>(g);
  for (int i = 0; i < Size; i++) store(packed + (i * kGroup), g[i].bits);
  uint8_t *top = packed + (width / 8 * kGroup);
  store(top, split_into_bit_planes(load(top)));
  return packed + (4 * width);
}

template <int Size>
MP_AVX2 void unpack_group(uint8_t *integers, const uint8_t *planes, int width) {
  const __m256i is_bit_plane = _mm256_cmpgt_epi32(_mm256_set1_epi32(width % 8), _mm256_setr_epi32(0, 1, 2, 3, 4, 5, 6, 7));
  const __m256i top = join_bit_planes(load(planes + (width / 8 * kGroup)) & is_bit_plane);
  const __m256i byte_planes = _mm256_set1_epi32(width / 8);

  Group<Size> g;
  for (int i = 0; i < Size; i++) {
    const __m256i index = _mm256_set1_epi32(i);
    g[i].bits = (load(planes + (i * kGroup)) & _mm256_cmpgt_epi32(byte_planes, index)) | (top & _mm256_cmpeq_epi32(byte_planes, index));
  }
  g = join_planes<Size>(g);
  for (int i = 0; i < Size; i++) store(integers + (i * kGroup), decode_zigzag<Size>(g[i].bits));
}

template <int Size>
[[gnu::target("avx2")]] int64_t pack(uint8_t *packed, const uint8_t *encoded, int64_t length, int divisor_bytes) {
  uint8_t *out = packed;
  const uint8_t *end = encoded + length;
  for (int64_t group = 0; end - encoded >= Size * kGroup; group++) {
    if (divisor_bytes > 0 && group % kGroupsPerBlock == 0) {
      std::memcpy(out, encoded, sizeof(int32_t));
      out += divisor_bytes;
      encoded += divisor_bytes;
    }
    out = pack_group<Size>(out, encoded);
    encoded += Size * kGroup;
  }
  if (encoded != end) std::memcpy(out, encoded, end - encoded);
  return (out - packed) + (end - encoded);
}

template <int Size>
[[gnu::target("avx2")]] bool unpack(uint8_t *encoded, int64_t length, const uint8_t *packed, int64_t packed_length, int divisor_bytes) {
  const uint8_t *packed_end = packed + packed_length;
  const uint8_t *end = encoded + length;
  for (int64_t group = 0; end - encoded >= Size * kGroup; group++) {
    if (divisor_bytes > 0 && group % kGroupsPerBlock == 0) {
      std::memcpy(encoded, packed, sizeof(int32_t));
      encoded += divisor_bytes;
      packed += divisor_bytes;
    }
    const int width = *packed++;
    const int64_t plane_bytes = int64_t{4} * width;
    if (width > 8 * Size || plane_bytes > packed_end - packed) return false;
    unpack_group<Size>(encoded, packed, width);
    packed += plane_bytes;
    encoded += Size * kGroup;
  }
  if (packed_end - packed != end - encoded) return false;
  if (encoded != end) std::memcpy(encoded, packed, end - encoded);
  return true;
}

}  // namespace

int mp_fixed_can_pack(void) { return mp::may_use_avx2() ? 1 : 0; }

int64_t mp_fixed_pack(uint8_t *packed, const uint8_t *encoded, int64_t length, mp_encoding_layout layout) {
  if (layout.integer_bytes == 1) return pack<1>(packed, encoded, length, layout.divisor_bytes);
  if (layout.integer_bytes == 2) return pack<2>(packed, encoded, length, layout.divisor_bytes);
  return pack<4>(packed, encoded, length, layout.divisor_bytes);
}

int mp_fixed_unpack(uint8_t *encoded, int64_t length, const uint8_t *packed, int64_t packed_length, mp_encoding_layout layout) {
  auto *unpack_all = &unpack<4>;
  if (layout.integer_bytes == 1) unpack_all = &unpack<1>;
  if (layout.integer_bytes == 2) unpack_all = &unpack<2>;
  return unpack_all(encoded, length, packed, packed_length, layout.divisor_bytes) ? 1 : 0;
}
