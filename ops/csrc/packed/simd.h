// Vectors of float32 for the instruction set that kernels.cc is being compiled for. Fused multiply-adds are explicit, and the
// Makefile forbids others, so that results do not depend on the compiler. clamp_below and clamp_above keep NaN.
#pragma once

#include <immintrin.h>

#include <cstdint>
#include <cstring>

#define MP_ALWAYS_INLINE __attribute__((always_inline))
#define MP_UNROLL_ALL _Pragma("GCC unroll 32")

namespace mp::packed {
namespace {

#ifdef __AVX512F__

using Vector = __m512;
using LaneBits = uint16_t;

inline Vector broadcast(float x) { return _mm512_set1_ps(x); }
inline Vector fma(Vector a, Vector b, Vector c) { return _mm512_fmadd_ps(a, b, c); }
inline Vector load_first(const float *from, int64_t lanes) { return _mm512_maskz_loadu_ps((1U << lanes) - 1, from); }
inline void store_first(float *to, Vector v, int64_t lanes) { _mm512_mask_storeu_ps(to, (1U << lanes) - 1, v); }
// The masked forms, because g++ 12 warns of uninitialized values in the plain ones.
inline Vector clamp_below(Vector v, Vector low) { return _mm512_maskz_max_ps(0xffff, low, v); }
inline Vector clamp_above(Vector v, Vector high) { return _mm512_maskz_min_ps(0xffff, high, v); }
inline LaneBits at_most(Vector a, Vector b) { return _mm512_cmp_ps_mask(a, b, _CMP_LE_OQ); }
inline Vector zero_lanes(Vector v, LaneBits bits) { return _mm512_maskz_mov_ps(static_cast<LaneBits>(~bits), v); }

#else

using Vector = __m256;
using LaneBits = uint8_t;

inline __m256i first_lanes(int64_t lanes) {
  return _mm256_cmpgt_epi32(_mm256_set1_epi32(static_cast<int>(lanes)), _mm256_setr_epi32(0, 1, 2, 3, 4, 5, 6, 7));
}
inline Vector broadcast(float x) { return _mm256_set1_ps(x); }
inline Vector fma(Vector a, Vector b, Vector c) { return _mm256_fmadd_ps(a, b, c); }
inline Vector load_first(const float *from, int64_t lanes) { return _mm256_maskload_ps(from, first_lanes(lanes)); }
inline void store_first(float *to, Vector v, int64_t lanes) { _mm256_maskstore_ps(to, first_lanes(lanes), v); }
inline Vector clamp_below(Vector v, Vector low) { return _mm256_max_ps(low, v); }
inline Vector clamp_above(Vector v, Vector high) { return _mm256_min_ps(high, v); }
inline LaneBits at_most(Vector a, Vector b) { return static_cast<LaneBits>(_mm256_movemask_ps(_mm256_cmp_ps(a, b, _CMP_LE_OQ))); }
inline Vector zero_lanes(Vector v, LaneBits bits) {
  const __m256i own = _mm256_and_si256(_mm256_set1_epi8(static_cast<char>(bits)), _mm256_setr_epi32(1, 2, 4, 8, 16, 32, 64, 128));
  return _mm256_and_ps(v, _mm256_castsi256_ps(_mm256_cmpeq_epi32(own, _mm256_setzero_si256())));
}

#endif

constexpr int64_t kLanes = sizeof(Vector) / sizeof(float);
using Integers = uint32_t __attribute__((vector_size(sizeof(Vector))));

// Converts between kLanes bytes and integers below 256.
#ifdef __AVX512F__
inline Integers load_bytes(const uint8_t *from) {
  return reinterpret_cast<Integers>(_mm512_maskz_cvtepu8_epi32(0xffff, _mm_loadu_si128(reinterpret_cast<const __m128i *>(from))));
}
inline void store_bytes(uint8_t *to, Integers v) {
  _mm_storeu_si128(reinterpret_cast<__m128i *>(to), _mm512_maskz_cvtepi32_epi8(0xffff, reinterpret_cast<__m512i>(v)));
}
#else
inline Integers load_bytes(const uint8_t *from) { return reinterpret_cast<Integers>(_mm256_cvtepu8_epi32(_mm_loadu_si64(from))); }
inline void store_bytes(uint8_t *to, Integers v) {
  const auto all = reinterpret_cast<__m256i>(v);
  const __m128i halves = _mm_packus_epi32(_mm256_castsi256_si128(all), _mm256_extracti128_si256(all, 1));
  _mm_storeu_si64(to, _mm_packus_epi16(halves, halves));
}
#endif

// Lane i of the result is i XOR mask.
inline Integers flip_lane_indices(int64_t mask) {
  static constexpr uint8_t kIndices[] = {0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15};
  return load_bytes(kIndices) ^ static_cast<uint32_t>(mask);
}

// Lane i of the result is v[indices[i]].
inline Vector permute(Vector v, Integers indices) {
#ifdef __AVX512F__
  return _mm512_maskz_permutexvar_ps(0xffff, reinterpret_cast<__m512i>(indices), v);
#else
  return _mm256_permutevar8x32_ps(v, reinterpret_cast<__m256i>(indices));
#endif
}

// sum = fma(a, b, sum), in place and in program order. With nearly all registers in use, g++ would otherwise move and spill sums.
MP_ALWAYS_INLINE inline void add_product(Vector &sum, Vector a, Vector b) {
  Vector in_register = sum;
  asm volatile("vfmadd231ps %2, %1, %0" : "+v"(in_register) : "v"(a), "v"(b));
  sum = in_register;
}

// Into the second cache. The address need not be valid.
MP_ALWAYS_INLINE inline void prefetch(const float *address) { __builtin_prefetch(address, 0, 2); }

// Prefetches some vectors, and advances the address.
template <int kVectors>
MP_ALWAYS_INLINE inline void prefetch_vectors(const float *&address) {
  constexpr int64_t kLine = 64 / sizeof(float);
  MP_UNROLL_ALL
  for (int64_t i = 0; i < kVectors * kLanes; i += kLine) prefetch(address + i);
  address += kVectors * kLanes;
}

// How far ahead a sequential loop prefetches, in elements. The processor's own prefetcher stops at each page.
constexpr int64_t kStreamAhead = 1024;

inline Vector load(const float *from) {
  Vector v;
  std::memcpy(&v, from, sizeof v);
  return v;
}
inline void store(float *to, Vector v) {
  using Unaligned = float __attribute__((vector_size(sizeof(Vector)), aligned(4)));
  *reinterpret_cast<Unaligned *>(to) = v;
}

// The lanes of a row from index at on: a full vector, or the partial one at the row's end.
struct FullVector {
  int64_t at;
  Vector load(const float *row) const { return packed::load(row + at); }
  void store(float *row, Vector v) const { packed::store(row + at, v); }
};
struct PartialVector {
  int64_t at, lanes;
  Vector load(const float *row) const { return load_first(row + at, lanes); }
  void store(float *row, Vector v) const { store_first(row + at, v, lanes); }
};

template <class F>
MP_ALWAYS_INLINE inline void for_each_vector(int64_t n, F f) {
  int64_t i = 0;
  for (; i + kLanes <= n; i += kLanes) f(FullVector{i});
  if (i < n) f(PartialVector{i, n - i});
}

}  // namespace
}  // namespace mp::packed
