// A stand-in for libcuda.so.1: VERSION, INIT and COUNT are its answers.
#include <stdio.h>

int cuDriverGetVersion(int *to) { return *to = VERSION, 0; }
int cuInit(unsigned flags) { return flags ? 1 : INIT; }
int cuDeviceGetCount(int *to) { return *to = COUNT, 0; }
int cuDeviceGet(int *device, int i) { return *device = i + 40, 0; }
int cuDeviceGetName(char *to, int length, int device) { return snprintf(to, length, "NVIDIA %d", device), 0; }
int cuDeviceGetPCIBusId(char *to, int length, int device) { return snprintf(to, length, "0000:%d:00.0", device), 0; }
int cuDeviceGetUuid_v2(unsigned char *to, int device) { return to[0] = 0xab, to[15] = device, 0; }
int cuDeviceTotalMem_v2(size_t *to, int device) { return *to = (size_t)device << 30, 0; }
int cuDeviceGetAttribute(int *to, int which, int device) { return *to = which - 70, device < 40; }
int cuGetErrorString(int status, const char **to) {
  *to = status == 803 ? "system has unsupported display driver / cuda driver combination" : "out of luck";
  return 0;
}
