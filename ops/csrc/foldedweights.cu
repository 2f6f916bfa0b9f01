// Folds a batch norm into a convolution's weights, and writes the matrices that foldedconv.cu multiplies by.
#include <cuda_bf16.h>
#include <cuda_fp8.h>
#include <cuda_runtime.h>

#include "foldedconv.h"

namespace mp::folded {
namespace {

// A block writes this many rows of one matrix. Those of the backward matrix are adjacent in the weights, and so share their reads.
constexpr int kRows = 8, kRowThreads = 128;

__device__ inline float find_gain(const Norm &n, int k) { return n.weight ? n.weight[k] * rsqrtf(n.variance[k] + n.eps) : 1; }
__device__ inline float apply_norm(const Norm &n, int k, float x) { return n.weight ? (x - n.mean[k]) * find_gain(n, k) + n.bias[k] : x; }

// Returns the row in which a product gives a thread the 8 channels around this one.
__device__ inline int permute_row(int channel) { return channel / kChannelGroup * kChannelGroup + channel % 8 / 2 * 8 + channel % kChannelGroup / 8 * 2 + channel % 2; }

__global__ void __launch_bounds__(kRows *kRowThreads) fold_weights(Folding f) {
  const bool is_backward = blockIdx.x * kRows >= static_cast<unsigned>(f.out_channels);
  const int own = is_backward ? threadIdx.x % kRows : threadIdx.x / kRowThreads, thread = is_backward ? threadIdx.x / kRows : threadIdx.x % kRowThreads;
  const int row = blockIdx.x * kRows + own - (is_backward ? f.out_channels : 0);
  const int taps = f.window * f.window, length = f.weight ? taps * (is_backward ? f.out_channels : f.in_channels) : 0;
  const float row_gain = is_backward ? 1 : find_gain(f.first, row);
  const auto read = [&](int i) {
    if (!is_backward) return f.weight[int64_t{row} * length + i] * row_gain;
    const int k = i % f.out_channels, tap = i / f.out_channels;
    return f.weight[(int64_t{k} * taps + tap) * f.in_channels + row] * find_gain(f.first, k);
  };

  // The bits of positive floats have their order, so the maximum is exact and does not depend on the schedule.
  __shared__ int largest[kRows];
  if (thread == 0) largest[own] = __float_as_int(1e-30f);
  __syncthreads();
  float peak = 0;
#pragma unroll 4
  for (int i = thread; f.fp8 && i < length; i += kRowThreads) peak = fmaxf(peak, fabsf(read(i)));
  atomicMax(&largest[own], __float_as_int(peak));
  __syncthreads();
  const float scale = f.fp8 ? __int_as_float(largest[own]) / kMaxE4M3 : 1;

  void *matrix = is_backward ? f.backward : f.forward;
  const int64_t start = int64_t{permute_row(row)} * length;
#pragma unroll 4
  for (int i = thread; i < length; i += kRowThreads) {
    if (f.fp8) {
      static_cast<__nv_fp8_e4m3 *>(matrix)[start + i] = __nv_fp8_e4m3(read(i) / scale);
    } else {
      static_cast<__nv_bfloat16 *>(matrix)[start + i] = __float2bfloat16_rn(read(i));
    }
  }
  if (thread > 0) return;
  if (is_backward) {
    f.backward_scale[row] = f.fp8 ? scale / kGradientScale : 1;
    return;
  }
  f.constants[kScale * f.out_channels + row] = f.fp8 ? scale / kActivationScale : 1;
  f.constants[kShift * f.out_channels + row] = apply_norm(f.first, row, f.bias ? f.bias[row] : 0);
  f.constants[kGain * f.out_channels + row] = find_gain(f.second, row);
  f.constants[kOffset * f.out_channels + row] = apply_norm(f.second, row, 0);
}

}  // namespace
}  // namespace mp::folded

int mp_cuda_fold(const mp::folded::Folding *args, int gpu, void *stream) {
  using namespace mp::folded;
  if (const cudaError_t failed = cudaSetDevice(gpu)) return failed;
  const int rows = args->out_channels + (args->weight ? args->in_channels : 0);
  fold_weights<<<rows / kRows, kRows * kRowThreads, 0, static_cast<cudaStream_t>(stream)>>>(*args);
  return cudaGetLastError();
}
