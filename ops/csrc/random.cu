// The GPU's launcher of random.h: a thread an element.
#include <cuda_runtime.h>

#include "random.h"

namespace {

constexpr int kThreads = 256;

template <class T>
__global__ void draw_random(const uint64_t *keys, mp::Draw draw, T *out, int64_t n) {
  const int64_t i = static_cast<int64_t>(blockIdx.x) * kThreads + threadIdx.x;
  if (i < n) out[i] = static_cast<T>(draw.value(draw.key(keys, i / draw.inner), i % draw.inner));
}

}  // namespace

int mp_cuda_random(const uint64_t *keys, const mp::Draw *draw, void *out, int64_t n, int wide, int gpu, void *stream) {
  if (n == 0) return 0;
  if (const cudaError_t failed = cudaSetDevice(gpu); failed != cudaSuccess) return failed;
  const auto blocks = static_cast<unsigned>((n + kThreads - 1) / kThreads);
  if (wide) {
    draw_random<double><<<blocks, kThreads, 0, static_cast<cudaStream_t>(stream)>>>(keys, *draw, static_cast<double *>(out), n);
  } else {
    draw_random<float><<<blocks, kThreads, 0, static_cast<cudaStream_t>(stream)>>>(keys, *draw, static_cast<float *>(out), n);
  }
  return cudaGetLastError();
}
