// The GPU's launchers of fixed.h: a block of threads for each block of elements, which share an exponent.
#include <cuda_runtime.h>

#include "digits.h"
#include "fixed.h"

namespace {

constexpr int kWarp = 32;
constexpr uint8_t kNotFinite = 255;

// Returns the largest value of the block to all its threads. It synchronizes them.
__device__ uint32_t block_max(uint32_t mine) {
  __shared__ uint32_t greatest[MP_FIXED_BLOCK / kWarp];
  for (int half = kWarp / 2; half > 0; half /= 2) {  // not __reduce_max_sync, which generation 7 has not
    const uint32_t other = __shfl_down_sync(0xffffffffu, mine, half);
    mine = max(mine, other);
  }
  if (threadIdx.x % kWarp == 0) greatest[threadIdx.x / kWarp] = mine;
  __syncthreads();
  for (const uint32_t v : greatest) mine = max(mine, v);
  return mine;
}

// The same for the sum, modulo 2^32.
__device__ uint32_t block_sum(uint32_t mine) {
  __shared__ uint32_t sums[MP_FIXED_BLOCK / kWarp];
  for (int half = kWarp / 2; half > 0; half /= 2) mine += __shfl_down_sync(0xffffffffu, mine, half);
  if (threadIdx.x % kWarp == 0) sums[threadIdx.x / kWarp] = mine;
  __syncthreads();
  uint32_t sum = 0;
  for (const uint32_t v : sums) sum += v;
  return sum;
}

__device__ int block_exponent(const float *x, int64_t n) {
  const int64_t at = static_cast<int64_t>(blockIdx.x) * MP_FIXED_BLOCK + threadIdx.x;
  return static_cast<int>(block_max(at < n ? __float_as_uint(x[at]) & 0x7fffffffu : 0) >> 23);
}

// A word is low + 65536 * high, so that a sum of words holds both sums exactly.
__global__ void fold(int32_t *q, int64_t half, bool unfold) {
  const int64_t at = static_cast<int64_t>(blockIdx.x) * MP_FIXED_BLOCK + threadIdx.x;
  if (at >= half) return;
  const uint32_t word = q[at];
  if (unfold) {
    q[at] = static_cast<int16_t>(word);
    q[at + half] = static_cast<int32_t>(word + 0x8000u) >> 16;
  } else {
    q[at] = static_cast<int32_t>(word + (static_cast<uint32_t>(q[at + half]) << 16));
  }
}

__global__ void round_to_bytes(int32_t *q, int encoding) {
  const int64_t at = static_cast<int64_t>(blockIdx.x) * MP_FIXED_BLOCK + threadIdx.x;
  const int32_t divisor = mp::fixed::byte_divisor(block_max(mp::fixed::magnitude(q[at])), encoding);
  const uint32_t seed = block_sum(mp::fixed::seed_term(q[at], threadIdx.x));
  const int32_t quotient = mp::fixed::dithered_quotient(q[at], divisor, seed, threadIdx.x);
  q[at] = static_cast<int32_t>(static_cast<uint32_t>(quotient) * divisor);
}

__global__ void exponents_of(uint8_t *exponents, const float *x, int64_t n, int step) {
  const int exponent = block_exponent(x, n);
  if (threadIdx.x == 0) exponents[blockIdx.x] = max(exponents[blockIdx.x], mp::fixed::round_up(exponent, step));
}

__global__ void quantize(int32_t *q, const float *x, const uint8_t *exponents, int64_t n, int bits, int offset, bool add) {
  const int64_t at = static_cast<int64_t>(blockIdx.x) * MP_FIXED_BLOCK + threadIdx.x;
  if (at >= n) return;
  const float factor = mp::fixed::power(mp::fixed::scale_of(exponents[blockIdx.x], bits));
  const int32_t mine = offset != 0 ? mp::fixed::offset_integer(x[at] * factor, offset) : mp::fixed::integer(x[at], factor);
  q[at] = add ? q[at] + mine : mine;
}

__global__ void dequantize(float *x, const int32_t *q, const uint8_t *exponents, int64_t n, int bits, double *stopped) {
  const int64_t at = static_cast<int64_t>(blockIdx.x) * MP_FIXED_BLOCK + threadIdx.x;
  if (at >= n) return;
  const uint8_t exponent = exponents[blockIdx.x];
  const float value = static_cast<float>(q[at]) * mp::fixed::power(-mp::fixed::scale_of(exponent, bits));
  x[at] = value;
  if (exponent == kNotFinite || isinf(value)) *stopped = 1;  // whoever writes it writes the same
}

__global__ void accumulate(int64_t *rows, const float *x, int64_t n, int index, int offset, mp_quantizer format) {
  const mp::fixed::Digits digits(format);
  const int64_t at = static_cast<int64_t>(blockIdx.x) * MP_FIXED_BLOCK + threadIdx.x;
  int64_t *row = rows + static_cast<int64_t>(blockIdx.x) * MP_ACCUMULATOR_ROW;
  const int before = index == 0 ? 0 : static_cast<int>(row[MP_FIXED_BLOCK]);  // read before the barrier, written after it
  const uint8_t exponent = mp::fixed::round_up(max(before, block_exponent(x, n)), format.step);
  if (threadIdx.x == 0) row[MP_FIXED_BLOCK] = exponent;
  const float value = at < n ? x[at] : 0;
  const int64_t word = index == 0 ? 0 : row[threadIdx.x];
  if (exponent == kNotFinite) {
    row[threadIdx.x] = mp::fixed::mark_non_finite(word, before, value, index);
    return;
  }
  const float scaled = value * mp::fixed::power(mp::fixed::scale_of(exponent, format.bits));
  uint64_t sum = digits.drop(word, digits.level(before, exponent));
  for (int j = 0; j < digits.count; j++) sum += offset != 0 ? digits.encode(scaled, j, offset) : digits.encode(scaled, j);
  row[threadIdx.x] = static_cast<int64_t>(sum);
}

// One thread per row.
__global__ void accumulated_exponents(uint8_t *exponents, const int64_t *rows, int64_t count) {
  const int64_t row = static_cast<int64_t>(blockIdx.x) * MP_FIXED_BLOCK + threadIdx.x;
  if (row < count) exponents[row] = max(exponents[row], static_cast<uint8_t>(rows[row * MP_ACCUMULATOR_ROW + MP_FIXED_BLOCK]));
}

__global__ void accumulated_integers(int32_t *q, const int64_t *rows, const uint8_t *exponents, int64_t n, mp_quantizer format, bool add) {
  const mp::fixed::Digits digits(format);
  const int64_t at = static_cast<int64_t>(blockIdx.x) * MP_FIXED_BLOCK + threadIdx.x;
  if (at >= n) return;
  const int64_t *row = rows + static_cast<int64_t>(blockIdx.x) * MP_ACCUMULATOR_ROW;
  const int level = digits.level(static_cast<int>(row[MP_FIXED_BLOCK]), exponents[blockIdx.x]);
  uint32_t sum = add ? q[at] : 0;
  for (int j = level; j < digits.count; j++) sum += digits.decode(row[threadIdx.x], j, level);
  q[at] = static_cast<int32_t>(sum);
}

unsigned blocks(int64_t n) { return static_cast<unsigned>((n + MP_FIXED_BLOCK - 1) / MP_FIXED_BLOCK); }

}  // namespace

int mp_cuda_fixed_exponents(uint8_t *exponents, const float *x, int64_t n, int step, int gpu, void *stream) {
  if (n == 0) return 0;
  if (const cudaError_t failed = cudaSetDevice(gpu); failed != cudaSuccess) return failed;
  exponents_of<<<blocks(n), MP_FIXED_BLOCK, 0, static_cast<cudaStream_t>(stream)>>>(exponents, x, n, step);
  return cudaGetLastError();
}

int mp_cuda_fixed_quantize(int32_t *q, const float *x, const uint8_t *exponents, int64_t n, int bits, int offset, int add, int gpu, void *stream) {
  if (n == 0) return 0;
  if (const cudaError_t failed = cudaSetDevice(gpu); failed != cudaSuccess) return failed;
  quantize<<<blocks(n), MP_FIXED_BLOCK, 0, static_cast<cudaStream_t>(stream)>>>(q, x, exponents, n, bits, offset, add != 0);
  return cudaGetLastError();
}

int mp_cuda_fixed_fold(int32_t *q, int64_t n, int unfold, int gpu, void *stream) {
  if (n == 0) return 0;
  if (const cudaError_t failed = cudaSetDevice(gpu); failed != cudaSuccess) return failed;
  fold<<<blocks(n / 2), MP_FIXED_BLOCK, 0, static_cast<cudaStream_t>(stream)>>>(q, n / 2, unfold != 0);
  return cudaGetLastError();
}

int mp_cuda_fixed_round(int32_t *q, int64_t n, int encoding, int gpu, void *stream) {
  if (n == 0) return 0;
  if (const cudaError_t failed = cudaSetDevice(gpu); failed != cudaSuccess) return failed;
  round_to_bytes<<<blocks(n), MP_FIXED_BLOCK, 0, static_cast<cudaStream_t>(stream)>>>(q, encoding);
  return cudaGetLastError();
}

int mp_cuda_fixed_dequantize(float *x, const int32_t *q, const uint8_t *exponents, int64_t n, int bits, double *stopped, int gpu, void *stream) {
  if (n == 0) return 0;
  if (const cudaError_t failed = cudaSetDevice(gpu); failed != cudaSuccess) return failed;
  dequantize<<<blocks(n), MP_FIXED_BLOCK, 0, static_cast<cudaStream_t>(stream)>>>(x, q, exponents, n, bits, stopped);
  return cudaGetLastError();
}

int mp_cuda_accumulator_add(int64_t *rows, const float *x, int64_t n, int index, int offset, mp_quantizer format, int gpu, void *stream) {
  if (n == 0) return 0;
  if (const cudaError_t failed = cudaSetDevice(gpu); failed != cudaSuccess) return failed;
  accumulate<<<blocks(n), MP_FIXED_BLOCK, 0, static_cast<cudaStream_t>(stream)>>>(rows, x, n, index, offset, format);
  return cudaGetLastError();
}

int mp_cuda_accumulator_exponents(uint8_t *exponents, const int64_t *rows, int64_t n, int gpu, void *stream) {
  if (n == 0) return 0;
  if (const cudaError_t failed = cudaSetDevice(gpu); failed != cudaSuccess) return failed;
  accumulated_exponents<<<blocks(blocks(n)), MP_FIXED_BLOCK, 0, static_cast<cudaStream_t>(stream)>>>(exponents, rows, blocks(n));
  return cudaGetLastError();
}

int mp_cuda_accumulator_quantize(int32_t *q, const int64_t *rows, const uint8_t *exponents, int64_t n, mp_quantizer format, int add, int gpu,
                                 void *stream) {
  if (n == 0) return 0;
  if (const cudaError_t failed = cudaSetDevice(gpu); failed != cudaSuccess) return failed;
  accumulated_integers<<<blocks(n), MP_FIXED_BLOCK, 0, static_cast<cudaStream_t>(stream)>>>(q, rows, exponents, n, format, add != 0);
  return cudaGetLastError();
}
