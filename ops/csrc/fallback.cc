#include "fallback.h"

#include <c10/core/CachingDeviceAllocator.h>

#include "cuda.h"
#include "guard.h"

int mp_cuda_failed_allocations(int gpu, int64_t *count, char *err) {
  return mp::guard(err, [&] {
    auto *allocator = dynamic_cast<c10::DeviceAllocator *>(c10::GetAllocator(at::kCUDA));
    TORCH_CHECK(allocator, "this libtorch's CUDA allocator reports no statistics");
    // The allocator is initialized by the first tensor.
    *count = allocator->initialized() ? allocator->getDeviceStats(static_cast<c10::DeviceIndex>(gpu)).num_ooms : 0;
  });
}

int mp_cuda_empty_cache(int gpu, char *err) {
  return mp::guard(err, [&] {
    c10::impl::VirtualGuardImpl(at::kCUDA).synchronizeDevice(static_cast<c10::DeviceIndex>(gpu));
    c10::getDeviceAllocator(at::kCUDA)->emptyCache();
  });
}

void mp_disable_own_cuda(void) { mp::own_cuda = nullptr; }
