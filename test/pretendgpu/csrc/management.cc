// libnvidia-ml.so.1: the functions by which mp and libtorch ask how GPUs are used. It counts those that CUDA_VISIBLE_DEVICES hides too.
#include <cstdio>
#include <cstdlib>
#include <cstring>

#include "machine.h"

namespace {

enum Status { kSuccess = 0, kInvalidArgument = 2, kNotSupported = 3, kNotFound = 6 };

// A handle is a valid address, as NVML's are: Go aborts if it finds a small integer in a pointer while it moves a stack.
void *handle(long gpu) {
  static char devices[64];  // kMostGPUs
  return devices + gpu;
}

int gpu_of(void *device) { return static_cast<int>(static_cast<char *>(device) - static_cast<char *>(handle(0))); }

}  // namespace

extern "C" {

int nvmlInit_v2() { return kSuccess; }
const char *nvmlErrorString(int) { return "pretend NVML error"; }
int nvmlDeviceGetCount_v2(unsigned *n) { return *n = pretend::gpus(), kSuccess; }

int nvmlDeviceGetHandleByIndex_v2(unsigned i, void **device) {
  if (i >= static_cast<unsigned>(pretend::gpus())) return kInvalidArgument;
  *device = handle(i);
  return kSuccess;
}

int nvmlDeviceGetHandleByPciBusId_v2(const char *place, void **device) {
  const char *bus = strchr(place, ':');
  const long gpu = bus ? strtol(bus + 1, nullptr, 16) - pretend::kFirstBus : -1;
  if (gpu < 0 || gpu >= pretend::gpus()) return kNotFound;
  *device = handle(gpu);
  return kSuccess;
}

int nvmlDeviceGetName(void *device, char *name, unsigned length) { return snprintf(name, length, "%s", pretend::model(gpu_of(device)).c_str()), kSuccess; }

int nvmlDeviceGetMemoryInfo(void *device, unsigned long long *total_free_used) {
  total_free_used[0] = total_free_used[1] = pretend::memory(gpu_of(device));
  total_free_used[2] = 0;
  return kSuccess;
}

int nvmlDeviceGetUtilizationRates(void *, unsigned *busy_memory) { return busy_memory[0] = 50, busy_memory[1] = 0, kSuccess; }
int nvmlDeviceGetComputeMode(void *, int *mode) { return *mode = 0, kSuccess; }
int nvmlDeviceGetComputeRunningProcesses(void *, unsigned *n, void *) { return *n = 0, kSuccess; }
int nvmlDeviceGetComputeRunningProcesses_v3(void *, unsigned *n, void *) { return *n = 0, kSuccess; }

// libtorch wants all functions that it knows, and calls none of these here.
int nvmlDeviceGetGpuFabricInfoV() { return kNotSupported; }
int nvmlDeviceGetNvLinkRemoteDeviceType() { return kNotSupported; }
int nvmlDeviceGetNvLinkRemotePciInfo_v2() { return kNotSupported; }
int nvmlSystemGetCudaDriverVersion_v2() { return kNotSupported; }

}
