// libcuda.so.1: the driver of a machine whose GPUs are described by PRETEND_* variables.
#include <cuda.h>

#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <string>
#include <vector>

#include "machine.h"

namespace {

using pretend::visible;

bool contexts[64];  // whether this process uses a GPU

bool has(CUdevice d) { return d >= 0 && d < static_cast<int>(visible().size()); }

}  // namespace

CUresult cuDriverGetVersion(int *version) { return *version = pretend::driver(), CUDA_SUCCESS; }

CUresult cuInit(unsigned) { return visible().empty() ? CUDA_ERROR_NO_DEVICE : CUDA_SUCCESS; }

CUresult cuDeviceGetCount(int *n) { return *n = static_cast<int>(visible().size()), CUDA_SUCCESS; }

CUresult cuDeviceGet(CUdevice *device, int i) { return has(i) ? (*device = i, CUDA_SUCCESS) : CUDA_ERROR_INVALID_DEVICE; }

CUresult cuDeviceGetName(char *name, int length, CUdevice d) {
  if (!has(d)) return CUDA_ERROR_INVALID_DEVICE;
  snprintf(name, length, "%s", pretend::model(visible()[d]).c_str());
  return CUDA_SUCCESS;
}

CUresult cuDeviceGetPCIBusId(char *place, int length, CUdevice d) {
  if (!has(d)) return CUDA_ERROR_INVALID_DEVICE;
  snprintf(place, length, "0000:%02x:00.0", pretend::kFirstBus + visible()[d]);
  return CUDA_SUCCESS;
}

CUresult cuDeviceGetUuid_v2(CUuuid *uuid, CUdevice d) {
  if (!has(d)) return CUDA_ERROR_INVALID_DEVICE;
  memset(uuid->bytes, 0x5a, sizeof uuid->bytes);
  uuid->bytes[0] = static_cast<char>(visible()[d]);
  return CUDA_SUCCESS;
}

CUresult cuDeviceTotalMem_v2(size_t *bytes, CUdevice d) { return has(d) ? (*bytes = pretend::memory(visible()[d]), CUDA_SUCCESS) : CUDA_ERROR_INVALID_DEVICE; }

// An H200's, apart from its generation and size.
CUresult cuDeviceGetAttribute(int *value, CUdevice_attribute a, CUdevice d) {
  if (!has(d)) return CUDA_ERROR_INVALID_DEVICE;
  switch (a) {
    case CU_DEVICE_ATTRIBUTE_COMPUTE_CAPABILITY_MAJOR: *value = pretend::capability(visible()[d]) / 10; break;
    case CU_DEVICE_ATTRIBUTE_COMPUTE_CAPABILITY_MINOR: *value = pretend::capability(visible()[d]) % 10; break;
    case CU_DEVICE_ATTRIBUTE_PCI_BUS_ID: *value = pretend::kFirstBus + visible()[d]; break;
    case CU_DEVICE_ATTRIBUTE_MULTIPROCESSOR_COUNT: *value = std::stoi(pretend::gpu_setting("PRETEND_SMS", visible()[d], "132")); break;
    case CU_DEVICE_ATTRIBUTE_WARP_SIZE: *value = 32; break;
    case CU_DEVICE_ATTRIBUTE_MAX_THREADS_PER_BLOCK: *value = 1024; break;
    case CU_DEVICE_ATTRIBUTE_MAX_THREADS_PER_MULTIPROCESSOR: *value = 2048; break;
    case CU_DEVICE_ATTRIBUTE_MAX_SHARED_MEMORY_PER_BLOCK: *value = 48 << 10; break;
    case CU_DEVICE_ATTRIBUTE_MAX_SHARED_MEMORY_PER_BLOCK_OPTIN: *value = 227 << 10; break;
    case CU_DEVICE_ATTRIBUTE_MAX_SHARED_MEMORY_PER_MULTIPROCESSOR: *value = 228 << 10; break;
    case CU_DEVICE_ATTRIBUTE_MAX_REGISTERS_PER_BLOCK: *value = 65536; break;
    case CU_DEVICE_ATTRIBUTE_L2_CACHE_SIZE: *value = 50 << 20; break;
    case CU_DEVICE_ATTRIBUTE_UNIFIED_ADDRESSING: *value = 1; break;
    default: *value = 0;
  }
  return CUDA_SUCCESS;
}

CUresult cuDevicePrimaryCtxRetain(CUcontext *context, CUdevice d) {
  if (!has(d)) return CUDA_ERROR_INVALID_DEVICE;
  contexts[d] = true;
  *context = nullptr;
  return CUDA_SUCCESS;
}

CUresult cuDevicePrimaryCtxGetState(CUdevice d, unsigned *flags, int *active) {
  if (!has(d)) return CUDA_ERROR_INVALID_DEVICE;
  *flags = 0, *active = contexts[d];
  return CUDA_SUCCESS;
}

CUresult cuGetErrorString(CUresult error, const char **text) {
  *text = error == CUDA_ERROR_NO_DEVICE ? "no CUDA-capable device is detected" : "pretend CUDA error";
  return CUDA_SUCCESS;
}
