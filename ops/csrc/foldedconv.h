// The interface between the folded convolutions' autograd node (folded.cc) and their kernels for compute capability 9.0
// (foldedconv.cu). Activations are channels last and aligned to 16 bytes. Pointers may be null unless noted.
//
// Legend: N samples, C channels that are summed over, K channels of the result, R window size.
#pragma once

#include <stdint.h>

#include "fusedgpu.h"

namespace mp::folded {

using fused::Activation;

constexpr int kChannelGroup = 32;   // the rows of a weight matrix are permuted within such groups, and padded to them
constexpr int kChannelMultiple = 16;  // of C and K
constexpr int kMaxWindow = 7;

// The scales of FP8 are constant, so they need neither state nor a pass over the data. Activations, which norms keep near 1, then range
// from 0.0005 to 112. Gradients range from 4e-9 to 14, and that of an image's logits has a maximum of 1. Larger values saturate.
constexpr float kActivationScale = 4, kGradientScale = 4096;
constexpr float kMaxE4M3 = 448, kMaxE5M2 = 57344;

// A batch norm with running statistics, or the identity if weight is null.
struct Norm {
  const float *weight, *bias, *mean, *variance;
  float eps;
};

// The rows of a unit's constants [kConstants K].
enum Constant { kScale, kShift, kGain, kOffset, kConstants };

// Folds a norm into a convolution's weights, and writes both of their matrices. In FP8 each row has its own scale.
struct Folding {
  int in_channels, out_channels, window;
  bool fp8;
  const float *weight, *bias;  // [K R R C] and [K]; without a weight, only the constants are written
  Norm first, second;          // before and after the residual is added
  void *forward, *backward;    // [K R R C] and [C R R K]
  float *constants;            // not null
  float *backward_scale;       // [C]
};

// A convolution, or its transpose if is_backward is set, and the elementwise operations that follow it:
//
//   before = product scale + shift + addend
//   after  = activation(before gain + offset), forward, which also writes the activation's derivative to gate
//   after  = before gate gain + bypass,        backward
struct Convolution {
  bool is_backward, fp8;
  int images, source_height, source_width, source_channels, height, width, channels;
  int window, stride, padding;  // a window of 0 makes the product 0
  const void *source, *matrix;  // bfloat16, or in FP8 e4m3, except that a backward source is e5m2

  Activation activation;
  const float *scale, *shift, *gain, *offset;  // [K]
  const void *addend, *bypass;                 // bfloat16
  void *gate;                                  // a bit per element for ReLU, and bfloat16 for SiLU
  void *before, *after;                        // bfloat16
  void *after_fp8;                             // in the format of a source
};

}  // namespace mp::folded

// The launchers, as in fusedgpu.h.
extern "C" {
int mp_cuda_can_convolve(int gpu);  // 1 if this library has kernels for the GPU, else 0
int mp_cuda_fold(const mp::folded::Folding *args, int gpu, void *stream);
int mp_cuda_convolve(const mp::folded::Convolution *args, int gpu, void *stream);
}
