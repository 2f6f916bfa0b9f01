// Launches of libtorch's own kernels, whose code is for GPUs alone: they are logged and do nothing. operations.cc computes their results.
#include <string>
#include <unordered_map>

#include "runtime.h"

using namespace pretend;

namespace {

// The names of kernels by the function that stands for each in the host's code.
std::unordered_map<const void *, std::string> &names() {
  static auto *all = new std::unordered_map<const void *, std::string>;
  return *all;
}

cudaError_t launch(const void *kernel, dim3 grid, dim3 block) {
  const Lock lock(mutex());
  if (const cudaError_t lost = persistent_error(); lost != cudaSuccess) return lost;
  use_context();
  const auto name = names().find(kernel);
  log("kernel %s", name == names().end() ? "?" : name->second.c_str());
  const bool fits = grid.x && grid.y && grid.z && grid.y <= 65535 && grid.z <= 65535 && block.x * block.y * block.z <= 1024;
  return fits ? cudaSuccess : failed(cudaErrorInvalidConfiguration);
}

struct Configuration {
  dim3 grid, block;
  size_t shared;
  void *stream;
};
thread_local Configuration pushed;

}  // namespace

// What nvcc's code calls when a library is loaded, and for kernel<<<...>>>.
extern "C" {
void **__cudaRegisterFatBinary(void *) {
  static void *one;
  return &one;
}
void __cudaRegisterFatBinaryEnd(void **) {}
void __cudaUnregisterFatBinary(void **) {}
void __cudaRegisterVar(void **, char *, char *, const char *, int, size_t, int, int) {}
void __cudaRegisterFunction(void **, const char *host, char *, const char *device, int, void *, void *, void *, void *, int *) {
  const Lock lock(mutex());
  names()[host] = device;
}
unsigned __cudaPushCallConfiguration(dim3 grid, dim3 block, size_t shared, void *stream) {
  pushed = {grid, block, shared, stream};
  return 0;
}
cudaError_t __cudaPopCallConfiguration(dim3 *grid, dim3 *block, size_t *shared, void *stream) {
  *grid = pushed.grid, *block = pushed.block, *shared = pushed.shared, *static_cast<void **>(stream) = pushed.stream;
  return cudaSuccess;
}
cudaError_t __cudaGetKernel(cudaKernel_t *kernel, const void *host) {
  *kernel = reinterpret_cast<cudaKernel_t>(const_cast<void *>(host));
  return cudaSuccess;
}
cudaError_t __cudaLaunchKernel(cudaKernel_t kernel, dim3 grid, dim3 block, void **, size_t, cudaStream_t) { return launch(kernel, grid, block); }
}

cudaError_t cudaLaunchKernel(const void *kernel, dim3 grid, dim3 block, void **, size_t, cudaStream_t) { return launch(kernel, grid, block); }
cudaError_t cudaLaunchCooperativeKernel(const void *kernel, dim3 grid, dim3 block, void **, size_t, cudaStream_t) { return launch(kernel, grid, block); }
cudaError_t cudaLaunchKernelExC(const cudaLaunchConfig_t *c, const void *kernel, void **) { return launch(kernel, c->gridDim, c->blockDim); }

cudaError_t cudaFuncGetAttributes(cudaFuncAttributes *a, const void *) {
  *a = {};
  a->maxThreadsPerBlock = 1024, a->numRegs = 32, a->binaryVersion = a->ptxVersion = 90;
  return cudaSuccess;
}
cudaError_t cudaFuncSetAttribute(const void *, cudaFuncAttribute, int) { return cudaSuccess; }
cudaError_t cudaOccupancyMaxActiveBlocksPerMultiprocessor(int *n, const void *, int, size_t) { return *n = 4, cudaSuccess; }
cudaError_t cudaOccupancyMaxActiveBlocksPerMultiprocessorWithFlags(int *n, const void *, int, size_t, unsigned) { return *n = 4, cudaSuccess; }
