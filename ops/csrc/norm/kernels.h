// The single-threaded float32 kernels of the fused batch norm; ../fusednorm.cc has the formulas. kernels.cc is compiled once per
// instruction set. Channels are independent and multiply-adds are not fused, so all sets give the same bits.
#pragma once

#include <cstdint>

namespace mp::norm {

// What follows the norm. All but the last are the values of mp_norm_rule.rectify.
enum class Tail { none, relu, silu, relu6, hardswish, residual_relu };

// Constants of the channels, each [C].
struct Channels {
  float *mean, *invstd, *scale, *shift;
};

// Consecutive rows of a tensor [M C]. Kernels take pointers to entire tensors.
struct Block {
  int64_t offset, rows, channels;
  int64_t upcoming;  // the offset of the block to prefetch
};

// Two sums per block and channel, [blocks 2 C]. All blocks but the last have block_rows of the rows.
struct Partials {
  const float *data;
  int64_t rows, block_rows, channels;
};

// The means of g, and of g (x - mean) / sigma^2, each [C]. They are null with running statistics.
struct Means {
  const float *level, *ratio;
};

struct Kernels {
  // sums [2 C] = those of x, and of its squared distances from the block's own mean.
  void (*sum_statistics)(Block, const float *x, float *sums);
  // Combines such sums into the mean and biased variance [C] of the channels first to last, which must be zero before.
  void (*combine_statistics)(const Partials &, int64_t first, int64_t last, double *mean, double *variance);
  void (*normalize)(Block, Tail, Channels, const float *x, const float *residual, float *y);

  // g = the gradient before the activation. saved is y for Tail::residual_relu, and otherwise x. g may be dy.
  void (*activation_gradient)(Block, Tail, Channels, const float *saved, const float *dy, float *g);
  // sums [2 C] = those of g, and of g (x - mean). With Tail::relu, this kernel and input_gradient take dy for g.
  void (*sum_gradients)(Block, Tail, Channels, const float *x, const float *g, float *sums);
  // Adds such sums of the channels first to last to sums and products [C].
  void (*combine_gradients)(const Partials &, int64_t first, int64_t last, double *sums, double *products);
  // dx may be g.
  void (*input_gradient)(Block, Tail, Channels, Means, const float *x, const float *g, float *dx);
};

extern const Kernels kSse2Kernels, kAvx2Kernels, kAvx512Kernels;

}  // namespace mp::norm
