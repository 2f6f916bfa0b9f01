// Shared-exponent fixed point: the loops that package allreduce describes and has in plain Go.
#include <immintrin.h>

#include <algorithm>

#include "digits.h"
#include "fixed.h"
#include "lanes.h"

namespace {

typedef uint32_t __attribute__((may_alias)) word;  // a float's bits

using mp::fixed::integer;
using mp::fixed::power;
using mp::fixed::scale_of;

template <class F>
[[gnu::always_inline]] inline void blocks(int64_t n, F &&f) {
  int64_t lo = 0;
  for (; lo + MP_FIXED_BLOCK <= n; lo += MP_FIXED_BLOCK) f(lo, MP_FIXED_BLOCK);
  if (lo < n) f(lo, static_cast<int>(n - lo));
}

MP_INLINE void exponents_loop(uint8_t *exponents, const word *x, int64_t n) {
  blocks(n, [&](int64_t lo, int length) {
    uint32_t greatest = 0;
    for (int i = 0; i < length; i++) {
      uint32_t v = x[lo + i] & 0x7fffffffu;
      greatest = v > greatest ? v : greatest;
    }
    uint8_t &e = exponents[lo / MP_FIXED_BLOCK];
    const uint8_t mine = static_cast<uint8_t>(greatest >> 23);
    e = mine > e ? mine : e;
  });
}
constexpr mp::Clones<exponents_loop> exponents_of;

MP_INLINE void quantize_loop(int32_t *q, const float *x, const uint8_t *exponents, int64_t n, int bits) {
  blocks(n, [&](int64_t lo, int length) {
    const float factor = power(scale_of(exponents[lo / MP_FIXED_BLOCK], bits));
#pragma GCC ivdep
    for (int i = 0; i < length; i++) q[lo + i] = integer(x[lo + i], factor);
  });
}
constexpr mp::Clones<quantize_loop> quantize;

MP_INLINE void quantize_add_loop(int32_t *q, const float *x, const uint8_t *exponents, int64_t n, int bits) {
  blocks(n, [&](int64_t lo, int length) {
    const float factor = power(scale_of(exponents[lo / MP_FIXED_BLOCK], bits));
#pragma GCC ivdep
    for (int i = 0; i < length; i++) q[lo + i] += integer(x[lo + i], factor);
  });
}
constexpr mp::Clones<quantize_add_loop> quantize_add;

MP_INLINE void quantize_offset_loop(int32_t *q, const float *x, const uint8_t *exponents, int64_t n, int bits, int offset, int into) {
  const int32_t kept = into ? -1 : 0;
  blocks(n, [&](int64_t lo, int length) {
    const float factor = power(scale_of(exponents[lo / MP_FIXED_BLOCK], bits));
#pragma GCC ivdep
    for (int i = 0; i < length; i++) q[lo + i] = (q[lo + i] & kept) + mp::fixed::offset_integer(x[lo + i] * factor, offset);
  });
}
constexpr mp::Clones<quantize_offset_loop> quantize_offset;

MP_INLINE void dequantize_loop(float *x, const int32_t *q, const uint8_t *exponents, int64_t n, int bits) {
  blocks(n, [&](int64_t lo, int length) {
    const float factor = power(-scale_of(exponents[lo / MP_FIXED_BLOCK], bits));
#pragma GCC ivdep
    for (int i = 0; i < length; i++) x[lo + i] = static_cast<float>(q[lo + i]) * factor;
  });
}
constexpr mp::Clones<dequantize_loop> dequantize;

// Whether a vector can go past the caches.
bool far(const float *x, int64_t n) {
  return reinterpret_cast<uintptr_t>(x) % 32 == 0 && n % MP_FIXED_BLOCK == 0 && mp::may_use_avx2();
}

// As dequantize, past the caches: what is written is longer than they are, and is not read first. x is aligned.
__attribute__((target("avx2"))) void dequantize_far(float *x, const int32_t *q, const uint8_t *exponents, int64_t n, int bits) {
  for (int64_t lo = 0; lo < n; lo += MP_FIXED_BLOCK) {
    const __m256 factor = _mm256_set1_ps(power(-scale_of(exponents[lo / MP_FIXED_BLOCK], bits)));
    for (int64_t i = lo; i < lo + MP_FIXED_BLOCK; i += 8) {
      const __m256i v = _mm256_loadu_si256(reinterpret_cast<const __m256i *>(q + i));
      _mm256_stream_ps(x + i, _mm256_mul_ps(_mm256_cvtepi32_ps(v), factor));
    }
  }
  _mm_sfence();
}

MP_INLINE void add_loop(int32_t *dst, const int32_t *src, int64_t n) {
#pragma GCC ivdep
  for (int64_t i = 0; i < n; i++) dst[i] += src[i];
}
constexpr mp::Clones<add_loop> add;

typedef int16_t __attribute__((may_alias, aligned(1))) half_word;

typedef int32_t __attribute__((may_alias, aligned(1))) whole_word;

MP_INLINE void encode_loop(uint8_t *__restrict encoded, const int32_t *__restrict q, int64_t n, int encoding) {
  if (encoding == MP_INT16) {
    for (int64_t i = 0; i < n; i++) reinterpret_cast<half_word *>(encoded)[i] = static_cast<int16_t>(q[i]);
    return;
  }
  for (; n > 0; n -= MP_FIXED_BLOCK, q += MP_FIXED_BLOCK, encoded += sizeof(whole_word) + MP_FIXED_BLOCK) {
    uint32_t largest = 0;
    for (int i = 0; i < MP_FIXED_BLOCK; i++) largest = std::max(largest, mp::fixed::magnitude(q[i]));
    const int32_t divisor = mp::fixed::byte_divisor(largest, encoding);
    uint32_t seed = 0;
    for (int i = 0; i < MP_FIXED_BLOCK; i++) seed += mp::fixed::seed_term(q[i], i);
    *reinterpret_cast<whole_word *>(encoded) = divisor;
    for (int i = 0; i < MP_FIXED_BLOCK; i++) encoded[4 + i] = static_cast<uint8_t>(mp::fixed::dithered_quotient(q[i], divisor, seed, i));
  }
}
constexpr mp::Clones<encode_loop> encode;

MP_INLINE void decode_loop(int32_t *__restrict q, const uint8_t *__restrict encoded, int64_t n, int encoding) {
  if (encoding == MP_INT16) {
    for (int64_t i = 0; i < n; i++) q[i] = reinterpret_cast<const half_word *>(encoded)[i];
    return;
  }
  for (; n > 0; n -= MP_FIXED_BLOCK, q += MP_FIXED_BLOCK, encoded += MP_FIXED_BLOCK) {
    const uint32_t divisor = *reinterpret_cast<const whole_word *>(encoded);
    encoded += sizeof(whole_word);
    for (int i = 0; i < MP_FIXED_BLOCK; i++) q[i] = static_cast<int32_t>(static_cast<int8_t>(encoded[i]) * divisor);
  }
}
constexpr mp::Clones<decode_loop> decode;

// Adds the sum of Digits::encode over all levels to a whole block. It packs as many digits as fit into 32-bit lanes before it widens them.
__attribute__((target("avx2"))) void encode_block(int64_t *row, const float *x, float factor, mp::fixed::Digits digits) {
  constexpr int kVectors = 4;  // independent chains of operations
  const int per_lane = (31 - digits.step) / digits.width + 1;
  const __m256i step = _mm256_set1_epi32(digits.step), width = _mm256_set1_epi32(digits.width);
  for (int i = 0; i < MP_FIXED_BLOCK; i += 8 * kVectors) {
    __m256 scaled[kVectors];
    __m256i above[kVectors] = {};  // the integers of the next level
    for (int k = 0; k < kVectors; k++) scaled[k] = _mm256_loadu_ps(x + i + 8 * k) * factor;
    for (int j = digits.count; j > 0;) {
      __m256i packed[kVectors] = {};
      for (const int lowest = std::max(0, j - per_lane); j > lowest;) {
        const float unit = power(-(--j) * digits.step);
        for (int k = 0; k < kVectors; k++) {
          const __m256i r = _mm256_cvtps_epi32(scaled[k] * unit);
          packed[k] = _mm256_add_epi32(_mm256_sllv_epi32(packed[k], width), _mm256_sub_epi32(r, _mm256_sllv_epi32(above[k], step)));
          above[k] = r;
        }
      }
      const __m256i offset = _mm256_set1_epi64x(j * digits.width);
      for (int k = 0; k < kVectors; k++) {
        __m256i_u *words = reinterpret_cast<__m256i_u *>(row + i + 8 * k);
        words[0] = _mm256_add_epi64(words[0], _mm256_sllv_epi64(_mm256_cvtepi32_epi64(_mm256_castsi256_si128(packed[k])), offset));
        words[1] = _mm256_add_epi64(words[1], _mm256_sllv_epi64(_mm256_cvtepi32_epi64(_mm256_extracti128_si256(packed[k], 1)), offset));
      }
    }
  }
}

// The loops over digits are the outer ones, so that those over elements vectorise.
MP_INLINE void accumulate_block(int64_t *row, const float *x, int length, int index, int offset, mp_quantizer format) {
  const mp::fixed::Digits digits(format);
  if (index == 0) std::fill_n(row, MP_ACCUMULATOR_ROW, 0);
  const int before = static_cast<int>(row[MP_FIXED_BLOCK]);
  uint8_t exponent = before;
  exponents_of(&exponent, reinterpret_cast<const word *>(x), length);
  row[MP_FIXED_BLOCK] = exponent = mp::fixed::round_up(exponent, format.step);
  if (exponent == mp::fixed::kNonFiniteExponent) {
    for (int i = 0; i < length; i++) row[i] = mp::fixed::mark_non_finite(row[i], before, x[i], index);
    return;
  }
  if (const int level = digits.level(before, exponent); level > 0 && index > 0) {
    for (int i = 0; i < length; i++) row[i] = digits.drop(row[i], level);
  }
  const float factor = power(scale_of(exponent, format.bits));
  if (offset != 0) {
    for (int j = 0; j < digits.count; j++) {
      for (int i = 0; i < length; i++) row[i] += digits.encode(x[i] * factor, j, offset);
    }
    return;
  }
  if (length == MP_FIXED_BLOCK && mp::may_use_avx2()) return encode_block(row, x, factor, digits);
  for (int j = 0; j < digits.count; j++) {
    for (int i = 0; i < length; i++) row[i] += digits.encode(x[i] * factor, j);
  }
}
constexpr mp::Clones<accumulate_block> accumulate;

MP_INLINE void add_digits_block(int32_t *q, const int64_t *row, int length, int exponent, mp_quantizer format) {
  const mp::fixed::Digits digits(format);
  const int level = digits.level(static_cast<int>(row[MP_FIXED_BLOCK]), exponent);
  for (int j = level; j < digits.count; j++) {
    for (int i = 0; i < length; i++) q[i] += digits.decode(row[i], j, level);
  }
}
constexpr mp::Clones<add_digits_block> add_digits;

}  // namespace

void mp_fixed_exponents(uint8_t *exponents, const float *x, int64_t n) { exponents_of(exponents, reinterpret_cast<const word *>(x), n); }

void mp_fixed_quantize(int32_t *q, const float *x, const uint8_t *exponents, int64_t n, int bits, int offset, int into) {
  if (offset != 0) return quantize_offset(q, x, exponents, n, bits, offset, into);
  into ? quantize_add(q, x, exponents, n, bits) : quantize(q, x, exponents, n, bits);
}

void mp_fixed_dequantize(float *x, const int32_t *q, const uint8_t *exponents, int64_t n, int bits) {
  far(x, n) ? dequantize_far(x, q, exponents, n, bits) : dequantize(x, q, exponents, n, bits);
}

void mp_fixed_add(int32_t *dst, const int32_t *src, int64_t n) { add(dst, src, n); }

void mp_fixed_encode(uint8_t *encoded, const int32_t *q, int64_t n, int encoding) { encode(encoded, q, n, encoding); }

void mp_fixed_decode(int32_t *q, const uint8_t *encoded, int64_t n, int encoding) { decode(q, encoded, n, encoding); }

void mp_accumulator_add(int64_t *rows, const float *x, int64_t n, int index, int offset, mp_quantizer format) {
  blocks(n, [&](int64_t lo, int length) { accumulate(rows + lo / MP_FIXED_BLOCK * MP_ACCUMULATOR_ROW, x + lo, length, index, offset, format); });
}

void mp_accumulator_exponents(uint8_t *exponents, const int64_t *rows, int64_t n) {
  for (int64_t b = 0; b * MP_FIXED_BLOCK < n; b++) exponents[b] = std::max<int64_t>(exponents[b], rows[b * MP_ACCUMULATOR_ROW + MP_FIXED_BLOCK]);
}

void mp_accumulator_quantize(int32_t *q, const int64_t *rows, const uint8_t *exponents, int64_t n, mp_quantizer format, int into) {
  if (!into) std::fill_n(q, n, 0);
  blocks(n, [&](int64_t lo, int length) {
    add_digits(q + lo, rows + lo / MP_FIXED_BLOCK * MP_ACCUMULATOR_ROW, length, exponents[lo / MP_FIXED_BLOCK], format);
  });
}
