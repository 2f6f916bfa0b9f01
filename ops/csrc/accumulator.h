// An accumulator holds the fixed-point sum of shards before their common exponents are known; allreduce/DESIGN.md explains how.
// It is int64 [blocks, MP_ACCUMULATOR_ROW]: a word per element, then the block's exponent. In a block with the exponent 255, a word is instead one
// more than the index of the first vector that was not finite there, or 0.
#pragma once

#include "ops.h"

#ifdef __cplusplus
extern "C" {
#endif

enum { MP_ACCUMULATOR_ROW = MP_FIXED_BLOCK + 1 };

// Adds the index-th float32 vector, that of a shard, to an accumulator on the same device. Index 0 overwrites it.
int mp_accumulate(mp_tensor accumulator, mp_tensor vector, int index, int shard, mp_fixed_format format, char *err);

// On host memory: mp_accumulate, mp_fixed_exponents and mp_fixed_quantize for n elements.
void mp_accumulator_add(int64_t *rows, const float *x, int64_t n, int index, int offset, mp_quantizer format);
void mp_accumulator_exponents(uint8_t *exponents, const int64_t *rows, int64_t n);
void mp_accumulator_quantize(int32_t *q, const int64_t *rows, const uint8_t *exponents, int64_t n, mp_quantizer format, int add);

// The same on a GPU, found by dlsym like the launchers in fixed.h.
int mp_cuda_accumulator_add(int64_t *rows, const float *x, int64_t n, int index, int offset, mp_quantizer format, int gpu, void *stream);
int mp_cuda_accumulator_exponents(uint8_t *exponents, const int64_t *rows, int64_t n, int gpu, void *stream);
int mp_cuda_accumulator_quantize(int32_t *q, const int64_t *rows, const uint8_t *exponents, int64_t n, mp_quantizer format, int add, int gpu,
                                 void *stream);

#ifdef __cplusplus
}
#endif
