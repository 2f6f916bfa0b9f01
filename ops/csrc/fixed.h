// What shared-exponent fixed point makes of one element, in one source for the CPU (fixed.cc) and the GPU (fixed.cu). Package
// allreduce describes it and has it in plain Go, with the same bits.
#pragma once

#include <math.h>
#include <string.h>

#include "hostdevice.h"
#include "ops.h"

namespace mp::fixed {

constexpr int kMinExponent = 32;  // allreduce: minExponent
constexpr int kNonFiniteExponent = 255;

// As allreduce.Format.RoundUp.
MP_HOST_DEVICE inline uint8_t round_up(int exponent, int step) {
  if (step == 1 || exponent == kNonFiniteExponent) return static_cast<uint8_t>(exponent);
  const int e = exponent > kMinExponent ? exponent : kMinExponent;
  return static_cast<uint8_t>(e + (kNonFiniteExponent - 1 - e) % step);
}

// 2^n for -126 <= n <= 127.
MP_HOST_DEVICE inline float power(int n) {
  const uint32_t bits = static_cast<uint32_t>(n + 127) << 23;
  float f;
  memcpy(&f, &bits, sizeof f);
  return f;
}

MP_HOST_DEVICE inline int scale_of(uint8_t exponent, int bits) { return bits + 126 - (exponent > kMinExponent ? exponent : kMinExponent); }

// The integer that x is where the block's factor is power(scale_of(its exponent, bits)).
MP_HOST_DEVICE inline int32_t integer(float x, float factor) { return static_cast<int32_t>(rintf(x * factor)); }

constexpr int kOffsetBits = 16;  // allreduce: offsetBits

// As allreduce.Quantizer.Offset.
inline int offset_of(const mp_quantizer &q, int shard) {
  return q.offset_shards == 0 ? 0 : static_cast<int>((((2 * int64_t{shard} + 1) << (kOffsetBits - 1)) + q.offset_shards / 2) / q.offset_shards);
}

// floor(scaled / 2^shift + offset / 2^16), exactly.
MP_HOST_DEVICE inline int32_t offset_integer(float scaled, int offset, int shift = 0) {
  return ((static_cast<int32_t>(floorf(scaled * power(kOffsetBits))) >> shift) + offset) >> kOffsetBits;
}

// The bits of a sum that are left for adding shards that are rounded to nearest.
MP_HOST_DEVICE inline int carry_bits(const mp_quantizer &f) { return 31 - f.bits; }

MP_HOST_DEVICE inline bool rounds_result(int encoding) { return (encoding & ~MP_INT16) != 0; }

// An allreduce.Encoding that rounds: the divisor of a block with the given largest magnitude, and the quotient of a sum.
MP_HOST_DEVICE inline int32_t byte_divisor(uint32_t largest, int encoding) {
  return largest == 0 ? 1 : static_cast<int32_t>((largest - 1) / (encoding & MP_DITHERED6 ? 31 : 127) + 1);
}
// What element i adds to its block's seed.
MP_HOST_DEVICE inline uint32_t seed_term(int32_t q, uint32_t i) { return static_cast<uint32_t>(q) * (2 * i + 1); }
MP_HOST_DEVICE inline int32_t dithered_quotient(int32_t q, int32_t divisor, uint32_t seed, uint32_t i) {
  uint32_t h = seed * 0x9e3779b1u + i;
  h = (h ^ (h >> 16)) * 0x85ebca6bu;
  h = (h ^ (h >> 13)) * 0xc2b2ae35u;
  const auto dither = static_cast<int32_t>((static_cast<uint64_t>(h ^ (h >> 16)) * static_cast<uint32_t>(divisor)) >> 32);
  // The half keeps the product far from an integer, so that this equals an integer division, which does not vectorize.
  return static_cast<int32_t>(floor((static_cast<double>(q) + dither + 0.5) * (1.0 / divisor)));
}
MP_HOST_DEVICE inline uint32_t magnitude(int32_t q) { return q < 0 ? -static_cast<uint32_t>(q) : q; }

}  // namespace mp::fixed

// The launchers of fixed.cu, found by dlsym, on memory of a GPU. stream is a cudaStream_t of that GPU; a result other than 0 is a
// cudaError_t.
extern "C" {
int mp_cuda_fixed_exponents(uint8_t *exponents, const float *x, int64_t n, int step, int gpu, void *stream);
int mp_cuda_fixed_quantize(int32_t *q, const float *x, const uint8_t *exponents, int64_t n, int bits, int offset, int add, int gpu, void *stream);
// Folds the second half of n 16-bit sums into the upper bits of the first half, or with unfold set separates them again.
int mp_cuda_fixed_fold(int32_t *q, int64_t n, int unfold, int gpu, void *stream);
// allreduce.Kernels.Round, for whole blocks.
int mp_cuda_fixed_round(int32_t *q, int64_t n, int encoding, int gpu, void *stream);
// Sets *stopped to 1 if a result is not finite. x may be the memory of q.
int mp_cuda_fixed_dequantize(float *x, const int32_t *q, const uint8_t *exponents, int64_t n, int bits, double *stopped, int gpu, void *stream);
}
