// Opening CUDA when a GPU is asked for. Nothing here links against it.
#include <ATen/Context.h>
#include <ATen/detail/CUDAHooksInterface.h>
#include <c10/core/DeviceGuard.h>
#include <c10/core/CachingDeviceAllocator.h>
#include <c10/core/impl/VirtualGuardImpl.h>
#include <dlfcn.h>

#include <ATen/ops/zeros.h>

#include <cstring>
#include <string>

#include "cuda.h"
#include "guard.h"

void *mp::own_cuda = nullptr;

namespace {

// What libtorch warns of while it counts GPUs: why it finds none.
struct Warnings : c10::WarningHandler {
  std::string first;
  void process(const c10::Warning &w) override {
    if (first.empty()) first = w.msg();
  }
};

}  // namespace

int mp_open_cuda(const char *torch_cuda, const char *mp_cuda, char *err) {
  return mp::guard(err, [&] {
    // cuDNN and cuBLAS look for these by name alone, and PyPI's wheels put them where nobody looks: torch/__init__.py does the same.
    const std::string folder = std::string(torch_cuda, std::strrchr(torch_cuda, '/') ? std::strrchr(torch_cuda, '/') - torch_cuda : 0) + "/../../nvidia/cu13/lib/";
    for (const char *name : {"libnvrtc.so.13", "libnvrtc-builtins.so.13.0"}) dlopen((folder + name).c_str(), RTLD_NOW | RTLD_GLOBAL);
    TORCH_CHECK(dlopen(torch_cuda, RTLD_NOW | RTLD_GLOBAL), dlerror());
    if (mp_cuda && *mp_cuda) {
      mp::own_cuda = dlopen(mp_cuda, RTLD_NOW | RTLD_GLOBAL);
      TORCH_CHECK(mp::own_cuda, dlerror());
    }
    Warnings warnings;
    c10::WarningUtils::WarningHandlerGuard listen(&warnings);
    const auto &hooks = at::detail::getCUDAHooks();
    TORCH_CHECK(hooks.hasCUDA(), warnings.first.empty() ? "libtorch finds no GPU" : warnings.first);
    at::Context &context = at::globalContext();
    context.setBenchmarkCuDNN(false);
    context.setDeterministicCuDNN(true);
    context.setAllowTF32CuDNN(false);
    // Strict mode: flash and memory-efficient attention use their deterministic backward passes only if it is not warn-only.
    context.setDeterministicAlgorithms(true, /*warn_only=*/false);
    context.setDeterministicFillUninitializedMemory(false);
    context.setSDPUseCuDNN(false);  // it has no deterministic backward pass
  });
}

void mp_cuda_versions(int64_t *cudnn, int64_t *cublas) {
  const auto version = [](const char *function) {
    auto *get = reinterpret_cast<size_t (*)()>(dlsym(RTLD_DEFAULT, function));
    return get ? static_cast<int64_t>(get()) : 0;
  };
  *cudnn = version("cudnnGetVersion");
  *cublas = version("cublasLtGetVersion");
}

int mp_try_own_cuda(int gpu, char *err) {
  return mp::guard(err, [&] {
    if (!mp::own_cuda) return;
    const at::Tensor some = at::zeros({MP_BLOCK}, at::TensorOptions().dtype(at::kFloat).device(at::kCUDA, static_cast<c10::DeviceIndex>(gpu)));
    mp_tensor norm = nullptr;
    at::Tensor here = some;
    const int failed = mp_norm(&here, &norm, err);
    mp_tensor_free(norm);
    if (!failed) return;
    mp::own_cuda = nullptr;
    TORCH_CHECK(false, std::string(err));
  });
}

int mp_take_gpu(int gpu, char *err) {
  return mp::guard(err, [&] {
    c10::impl::VirtualGuardImpl cuda(at::kCUDA);
    cuda.setDevice(c10::Device(at::kCUDA, static_cast<c10::DeviceIndex>(gpu)));
    cuda.synchronizeDevice(static_cast<c10::DeviceIndex>(gpu));
  });
}

int mp_tf32(int allow, char *err) {
  return mp::guard(err, [&] {
    at::globalContext().setAllowTF32CuDNN(allow);
    at::globalContext().setAllowTF32CuBLAS(allow);
  });
}

int mp_synchronize(int device, char *err) {
  return mp::guard(err, [&] {
    if (device < 0) return;
    c10::impl::VirtualGuardImpl(at::kCUDA).synchronizeDevice(static_cast<c10::DeviceIndex>(device));
  });
}

int mp_cuda_used(int gpu, int64_t *allocated, char *err) {
  return mp::guard(err, [&] {
    auto *device = dynamic_cast<c10::DeviceAllocator *>(c10::GetAllocator(at::kCUDA));
    TORCH_CHECK(device, "this libtorch's CUDA allocator reports no statistics");
    *allocated = device->getDeviceStats(static_cast<c10::DeviceIndex>(gpu)).allocated_bytes[0].current;
  });
}

int mp_cuda_memory(int gpu, int64_t out[4], char *err) {
  return mp::guard(err, [&] {
    auto *allocator = c10::GetAllocator(at::kCUDA);
    auto *device = dynamic_cast<c10::DeviceAllocator *>(allocator);
    TORCH_CHECK(device, "this libtorch's CUDA allocator reports no statistics");
    auto stats = device->getDeviceStats(static_cast<c10::DeviceIndex>(gpu));
    auto [free, total] = device->getMemoryInfo(static_cast<c10::DeviceIndex>(gpu));
    out[0] = stats.allocated_bytes[0].current, out[1] = stats.allocated_bytes[0].peak;
    out[2] = static_cast<int64_t>(free), out[3] = static_cast<int64_t>(total);
  });
}
