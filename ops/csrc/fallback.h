// What the fallbacks of the GPU's fast paths need from libtorch.
#pragma once

#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

// The number of allocations that have failed on a GPU in this process, including those whose error libtorch caught itself.
int mp_cuda_failed_allocations(int gpu, int64_t *count, char *err);
// Waits for a GPU, and returns the memory that libtorch's allocator has cached to the driver.
int mp_cuda_empty_cache(int gpu, char *err);
// Stops using libmpcuda.so in this process.
void mp_disable_own_cuda(void);

#ifdef __cplusplus
}
#endif
