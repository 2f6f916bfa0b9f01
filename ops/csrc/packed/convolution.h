// A convolution whose weights are packed on first use, and kept for all later passes. It chooses the algorithm and divides the work
// among threads. The result for an image depends on neither the other images nor the number of threads.
#pragma once

#include <c10/core/Allocator.h>
#include <c10/util/FunctionRef.h>

#include <array>
#include <mutex>

#include "bands.h"
#include "kernels.h"

namespace mp::packed {

// Uninitialised floats from the allocator of tensors.
class Buffer {
 public:
  Buffer() = default;
  explicit Buffer(int64_t count);
  static Buffer zeros(int64_t count);
  float *data() const { return static_cast<float *>(memory_.get()); }

 private:
  c10::DataPtr memory_;
};

struct Geometry {
  int64_t in, out, kernel, stride, padding, groups;
  int64_t tile = 0;  // 2 or 4 requires Winograd's algorithm with such tiles; 0 leaves the choice to the convolution
  bool free_rounding = false;  // see ops.Kernels.FreeRounding

  bool is_depthwise() const { return groups > 1 && groups == in && groups == out; }
  bool has_narrow_groups() const { return free_rounding && groups > 1 && in == out && has_narrow_group_kernel(kernel, stride, in / groups); }
  bool uses_depthwise_kernels() const { return is_depthwise() || has_narrow_groups(); }
  bool is_pointwise() const { return kernel == 1 && stride == 1 && padding == 0 && groups == 1; }
  // Whether each row of the input gradient can be computed on its own.
  bool has_gradient_by_rows() const { return is_pointwise() || uses_depthwise_kernels(); }
};

class Convolution {
 public:
  // Whether there are kernels for the forward pass and the input gradient, and if asked for the weight gradient.
  static bool supports(const Geometry &, bool weight_gradient);

  // weights [out kernel kernel in/groups] must outlive the convolution. bias [out] is copied, and may be null.
  Convolution(const Geometry &, const float *weights, const float *bias);

  Shape shape_for(int64_t images, int64_t height, int64_t width) const;

  void forward(const Shape &, const float *x, const Output &);
  void input_gradient(const Shape &, const float *dy, float *dx);
  // dw has the layout of the weights.
  void weight_gradient(const Shape &, const float *x, const float *dy, float *dw) const;

  // The passes for run_in_bands, which never use Winograd's algorithm. The pixels of x are pixel_step elements apart, which only a
  // pointwise convolution allows to differ from its channels. Output::y is ignored.
  RowFunction prepare_forward(const Shape &, int64_t pixel_step, const Output &);
  // It requires Geometry::has_gradient_by_rows.
  RowFunction prepare_input_gradient(const Shape &);

  // Frees the packed weights. The next pass packs them again.
  void free_packed() { packed_ = {}; }

 private:
  enum Layout { kForward, kBackward, kWinogradForward, kWinogradBackward, kTaps, kBackwardTaps, kLayouts };

  const float *packed(Layout);
  Buffer pack_panels(bool backward) const;
  Buffer pack_points(bool backward) const;
  Buffer pack_taps(bool backward) const;
  void pack_tap(int64_t group, int64_t tap, bool backward, int64_t column, float *to) const;

  void multiply_patches(const Shape &, const float *x, const float *panels, Range pixels, const Output &) const;

  int64_t winograd_tile() const;
  bool suits_winograd(const Shape &) const;
  void run_winograd(const Shape &, const float *x, const float *points, const float *bias, const Output &) const;

  Geometry geometry_;
  // Narrow groups are merged into ones that fill panels, with zeros between their weights.
  int64_t groups_, group_in_, group_out_;
  const float *weights_;
  Buffer bias_;
  std::mutex packing_;  // passes with frozen weights may run on several threads
  std::array<Buffer, kLayouts> packed_;
};

// sums [channels] = the sum of the rows of a [rows channels]. write_rows(Range) runs first for each part of the rows, which is then
// still in the cache.
void sum_all_rows(const float *a, int64_t rows, int64_t channels, float *sums, c10::function_ref<void(Range)> write_rows);

}  // namespace mp::packed
