// What the layers of transformers do to one row of n float32, on a processor with AVX2 and FMA. What is no number stays so.
#pragma once

#include <cstdint>

namespace mp::rows {

// y += x.
void add(const float *x, int64_t n, float *y);

// y = a b, element by element.
void multiply(const float *a, const float *b, int64_t n, float *y);

// x = GELU(x); slope, unless it is null, gets the derivative.
void gelu(float *x, int64_t n, float *slope);

// x = softmax(x scale), scale > 0.
void softmax(float *x, int64_t n, float scale);

// Turns g, the gradient of softmax's result p, into that of its argument.
void softmax_backward(const float *p, int64_t n, float scale, float *g);

struct Moments {
  float mean, invstd;
};

// y = (x - mean) invstd weight + bias, for several consecutive rows.
void normalise(const float *x, const float *weight, const float *bias, int64_t rows, int64_t n, float eps, float *y, Moments *moments);

// Writes dx, and adds to dweight and dbias unless they are null.
void normalise_backward(const float *x, const float *dy, const float *weight, Moments of, int64_t n, float *dx, float *dweight, float *dbias);

}  // namespace mp::rows
