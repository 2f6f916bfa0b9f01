// What layers.cc and fusion.cc share: a layer's weights, and the shapes of its tensors.
#pragma once

#include <ATen/Parallel.h>
#include <ATen/ops/empty.h>

#include <optional>

#include "../backwardnode.h"
#include "../cpu.h"
#include "convolution.h"
#include "layers.h"

struct mp_packed_layer : c10::intrusive_ptr_target {
  mp_packed_layer(const mp::packed::Geometry &g, at::Tensor dense_weight, const at::Tensor &dense_bias)
      : geometry(g),
        dense_weight(std::move(dense_weight)),
        convolution(g, this->dense_weight.const_data_ptr<float>(), dense_bias.defined() ? dense_bias.const_data_ptr<float>() : nullptr) {}

  bool is_linear() const { return dense_weight.dim() == 2; }

  mp::packed::Geometry geometry;
  at::Tensor dense_weight;  // detached, in the layout that the convolution reads
  mp::packed::Convolution convolution;
  at::Tensor weight, bias;  // undefined unless they get a gradient
};

namespace mp::packed {

using Tensors = BackwardNode::Tensors;
using Layer = c10::intrusive_ptr<mp_packed_layer>;

constexpr int64_t kElementsPerThread = 16 << 10;
constexpr auto kChannelsLast = at::MemoryFormat::ChannelsLast;

// The format in which channels are the last dimension in memory.
inline at::MemoryFormat format_for(bool linear) { return linear ? at::MemoryFormat::Contiguous : at::MemoryFormat::ChannelsLast; }

inline const float *floats(const at::Tensor &t) { return t.defined() ? t.const_data_ptr<float>() : nullptr; }

// A linear layer sees its rows as the pixels of one image.
inline Shape shape_of(const mp_packed_layer &layer, at::IntArrayRef x) {
  if (layer.is_linear()) return layer.convolution.shape_for(1, c10::multiply_integers(x) / x.back(), 1);
  return layer.convolution.shape_for(x[0], x[2], x[3]);
}

inline std::vector<int64_t> output_sizes(const mp_packed_layer &layer, at::IntArrayRef x) {
  const Shape s = shape_of(layer, x);
  if (!layer.is_linear()) return {s.images, s.out, s.out_height, s.out_width};
  auto sizes = x.vec();
  sizes.back() = s.out;
  return sizes;
}

// Calls f(Range) on several threads, for count rows of a size in elements.
inline void divide_rows(int64_t count, int64_t size, c10::function_ref<void(Range)> f) {
  at::parallel_for(0, count, at::divup(kElementsPerThread, size), [&](int64_t first, int64_t last) { f({first, last}); });
}

// Whether x [N C H W] is some consecutive channels of channels-last maps. A dimension of size 1 would leave the format ambiguous.
inline bool is_channel_slice(const at::Tensor &x) {
  if (!plain(x) || x.dim() != 4 || x.numel() == 0 || std::ranges::min(x.sizes().slice(1)) == 1) return false;
  return x.stride(1) == 1 && x.stride(2) == x.size(3) * x.stride(3) && x.stride(0) == x.size(2) * x.stride(2);
}

inline bool accepts(const mp_packed_layer &layer, at::IntArrayRef x) {
  const Geometry &g = layer.geometry;
  if (x.empty() || c10::multiply_integers(x) == 0) return false;
  if (layer.is_linear()) return x.back() == g.in;
  return x.size() == 4 && x[1] == g.in && std::min(x[2], x[3]) + 2 * g.padding >= g.kernel;
}

// Returns the shape of a pooling of maps [N C H W], if there is a kernel for it.
inline std::optional<Shape> find_pool_shape(const mp_pooling &pooling, at::IntArrayRef x) {
  constexpr int64_t kMaxWindow = 16;  // so that a byte holds a position
  const int64_t kernel = pooling.kernel, stride = pooling.stride, padding = pooling.padding;
  const bool has_window = kernel >= 1 && kernel <= kMaxWindow && stride >= 1 && stride <= kMaxWindow && padding >= 0 && padding <= kernel / 2;
  if (!has_window || std::min(x[2], x[3]) + 2 * padding < kernel) return std::nullopt;
  const auto out_size = [&](int64_t size) {
    const int64_t last = (size + 2 * padding - kernel + (pooling.ceil_mode ? stride - 1 : 0)) / stride;
    return last * stride < size + padding ? last + 1 : last;  // no window starts beyond the image
  };
  return Shape{x[0], x[2], x[3], x[1], out_size(x[2]), out_size(x[3]), x[1], kernel, stride, padding};
}

// Returns the memory for Output::slopes, which is undefined without an activation.
inline at::Tensor allocate_slopes(const Shape &s, Activation activation) {
  if (activation == Activation::none) return {};
  return at::empty({s.out_pixels(), has_binary_slope(activation) ? pad_to_panel(s.out) / 8 : s.out * 4}, at::kByte);
}

// Returns the memory for the taps of Kernels::max_pool.
inline at::Tensor allocate_taps(const Shape &s) { return at::empty({s.out_pixels(), pad_to_panel(s.out)}, at::kByte); }

inline uint8_t *bytes(const at::Tensor &t) { return t.defined() ? t.data_ptr<uint8_t>() : nullptr; }

}  // namespace mp::packed
