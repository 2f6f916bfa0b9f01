// The single-threaded float32 kernels of packed convolutions, on channels-last memory. kernels.cc is compiled once per instruction
// set. Every sum has a fixed order, so results depend on neither the instruction set nor how the caller divides the work.
//
// Legend: M rows (all pixels of all images), K inputs per output, N output channels.
#pragma once

#include <cstdint>

#include "../product.h"

namespace mp::packed {

// Weights [K N] are packed as panels [K kPanel], one after the other. The last panel is padded with zeros.
constexpr int64_t kPanel = 16;
// Rows of a matrix product that stay in registers.
constexpr int64_t kStrip = 6;

constexpr int64_t pad_to_panel(int64_t n) { return (n + kPanel - 1) / kPanel * kPanel; }

// The values are those of ops.Activation.
enum class Activation : int32_t { none, relu, relu6, silu, gelu, hardswish };

// Whether the derivative is 0 or 1, so that one bit per element stores it.
constexpr bool has_binary_slope(Activation a) { return a == Activation::relu || a == Activation::relu6; }

// An output y [M N], and what is applied to each part of it while that is in the cache: y = activation(y + residual).
struct Output {
  float *y = nullptr;
  int64_t channels = 0;             // N; a layer may write only the first of them
  const float *residual = nullptr;  // [M N] or null
  Activation activation = Activation::none;
  void *slopes = nullptr;  // receives the activation's derivative unless null: bits [M pad_to_panel(N)], or floats [M N]
};

// A part of an Output. column is a multiple of kPanel.
struct Block {
  int64_t row, rows, column, columns;
};

// The factors of a block: a [rows K] with rows lda apart, and the block's first panel. bias is padded like the panels, or null.
struct Product {
  const float *a;
  int64_t lda, k;
  const float *panels, *bias;
};

// A convolution of x [images height width in] into y [images out_height out_width out] with a square kernel.
struct Shape {
  int64_t images, height, width, in;
  int64_t out_height, out_width, out;
  int64_t kernel, stride, padding;
  int64_t group_width = 1;  // for the depthwise kernels; see has_narrow_group_kernel
  bool is_cached = false;   // what a depthwise kernel reads needs no prefetching

  int64_t out_pixels() const { return images * out_height * out_width; }
};

// Indices first to last, exclusive.
struct Range {
  int64_t first, last;
};

// Winograd's transform of some tiles: one matrix [tiles channels] per point, step elements apart.
struct Points {
  float *data;
  int64_t step;
};

struct Kernels {
  // Writes b [k n] as panels.
  void (*pack_panels)(product::Factor b, int64_t k, int64_t n, float *to);
  void (*multiply)(const Product &, const Output &, Block);
  // g = dy times the slopes that the forward pass stored in of. g may be dy.
  void (*apply_slopes)(const Output &of, const float *dy, Range rows, float *g);

  // Copies some channels of the patches of some output pixels to rows [pixels kernel*kernel*channels] (im2col).
  void (*gather_patches)(const Shape &, const float *x, Range pixels, Range channels, float *rows);
  // Adds such rows to dx (col2im).
  void (*scatter_patches)(const Shape &, const float *rows, Range pixels, Range channels, float *dx);

  // Winograd's algorithm, with tiles of 2 x 2 or 4 x 4 output pixels. taps are nine arrays of count elements.
  void (*transform_weights)(int64_t tile, const float *taps, int64_t count, Points to);
  void (*transform_input)(int64_t tile, const Shape &, const float *x, const float *zeros, Range tiles, Points to);
  // For the weight gradient, which multiplies it with the transformed input.
  void (*transform_gradient)(int64_t tile, const Shape &, const float *dy, const float *zeros, Range tiles, Points to);
  void (*transform_output)(int64_t tile, const Shape &, Points from, const float *bias, Range tiles, const Output &);

  // Depthwise convolutions, with taps [group_width kernel*kernel pad_to_panel(channels)]. With taps[m], channel c adds to channel
  // c XOR m. rows counts the rows of all images that are written.
  void (*depthwise)(const Shape &, const float *x, const float *taps, const float *bias, Range rows, const Output &);
  void (*depthwise_input_gradient)(const Shape &, const float *dy, const float *taps, Range rows, float *dx);
  // Adds the gradient from some rows of dy to taps.
  void (*depthwise_weight_gradient)(const Shape &, const float *x, const float *dy, Range rows, float *taps);

  // Max pooling, with rows as above. taps [M pad_to_panel(channels)] receives the position of each maximum in its window, unless null.
  void (*max_pool)(const Shape &, const float *x, Range rows, float *y, uint8_t *taps);
  void (*max_pool_gradient)(const Shape &, const float *dy, const uint8_t *taps, Range rows, float *dx);
  // Average pooling is the sum of each window, divided by its size. to may be from.
  void (*sum_windows)(const Shape &, const float *x, Range rows, float *y);
  void (*sum_windows_gradient)(const Shape &, const float *dy, Range rows, float *dx);
  void (*divide_by_windows)(const Shape &, bool counts_padding, const float *from, Range rows, float *to);

  // y [2*count] = a[0], b[0], a[1], b[1] and so on, and the inverse.
  void (*interleave)(const float *a, const float *b, int64_t count, float *y);
  void (*deinterleave)(const float *y, int64_t count, float *a, float *b);

  // sums [channels] = the sum over the rows of a [rows channels], or of a * b unless b is null.
  void (*sum_rows)(const float *a, const float *b, int64_t rows, int64_t channels, float *sums);
  // y [rows channels] = x * scale [channels]. y may be x.
  void (*scale_rows)(const float *x, const float *scale, int64_t rows, int64_t channels, float *y);
};

constexpr bool has_depthwise_kernel(int64_t kernel, int64_t stride) { return kernel % 2 == 1 && kernel <= 7 && stride <= 2; }
// Whether the depthwise kernels, except the weight gradient, also compute groups of this many inputs and outputs.
constexpr bool has_narrow_group_kernel(int64_t kernel, int64_t stride, int64_t width) {
  return kernel == 3 && stride <= 2 && (width == 2 || width == 4 || width == 8);
}

extern const Kernels kAvx2Kernels, kAvx512Kernels;

// Returns the kernels for this processor, or null if it lacks AVX2.
const Kernels *find_kernels();

}  // namespace mp::packed
