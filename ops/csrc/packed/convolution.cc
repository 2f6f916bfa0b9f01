#include "convolution.h"

#include <ATen/Parallel.h>
#include <c10/core/CPUAllocator.h>

#include <algorithm>

#include "../dispatch.h"
#include "../product.h"
#include "threads.h"

namespace mp::packed {
namespace {

constexpr int64_t kMinRows = 96;  // of a product, which hide the time to read its weights

const Kernels &kernels() { return *find_kernels(); }

// The matrices of Winograd's points are an odd number of cache lines apart, or they would evict one another.
int64_t pad_to_odd_lines(int64_t size) { return pad_to_panel(size) | kPanel; }

// The number of groups to merge so that their channels fill panels, or 0.
int64_t count_merged_groups(const Geometry &g) {
  if (g.groups == 1) return 1;
  for (int64_t n = 1; n <= std::min(g.groups, kPanel); n++) {
    const bool fills_panels = g.in / g.groups * n % kPanel == 0 && g.out / g.groups * n % kPanel == 0;
    if (g.groups % n == 0 && fills_panels) return n;
  }
  return 0;
}

// Multiplies on all threads. They divide the larger factor, and each reads all of the other.
void multiply_all(const Product &p, int64_t rows, int64_t columns, const Output &out) {
  if (rows >= columns) {
    return balance(at::divup(rows, kStrip), kStrip * columns * p.k, kMinRows / kStrip, [&](Range strips) {
      const int64_t first = strips.first * kStrip;
      kernels().multiply({p.a + first * p.lda, p.lda, p.k, p.panels, p.bias}, out, {first, std::min(rows, strips.last * kStrip) - first, 0, columns});
    });
  }
  balance(at::divup(columns, kPanel), kPanel * rows * p.k, 4, [&](Range panels) {
    const int64_t first = panels.first * kPanel;
    kernels().multiply({p.a, p.lda, p.k, p.panels + first * p.k, p.bias ? p.bias + first : nullptr}, out,
                       {0, rows, first, std::min(columns, panels.last * kPanel) - first});
  });
}

// Calls f(pixels, buffer) for bands of pixels, whose patches of that size fit the buffer. Every band reads all weights, so it has
// enough pixels to hide that.
template <class F>
void for_each_band(Range pixels, int64_t patch, const F &f) {
  constexpr int64_t kBandElements = 16 << 10, kMinPixels = 192;
  const int64_t count = pixels.last - pixels.first, bands = at::divup(count, std::max(kBandElements / patch, kMinPixels));
  const int64_t length = at::divup(count, bands * kStrip) * kStrip;
  const Buffer buffer(length * patch);
  for (int64_t first = pixels.first; first < pixels.last; first += length) f(Range{first, std::min(pixels.last, first + length)}, buffer.data());
}

// Computes sums [size] over count items: f(items, partial) writes the sum over some items. The parts depend only on the arguments.
template <class F>
void sum_in_parts(int64_t count, int64_t parts, int64_t size, float *sums, const F &f) {
  const int64_t length = at::divup(count, parts);
  parts = at::divup(count, length);
  const Buffer partial(parts * size);
  balance(parts, kWorthAPiece, 1, [&](Range own) {
    for (int64_t i = own.first; i < own.last; i++) f(Range{i * length, std::min(count, (i + 1) * length)}, partial.data() + i * size);
  });
  kernels().sum_rows(partial.data(), nullptr, parts, size, sums);
}

constexpr int64_t kMaxParts = 16;

}  // namespace

const Kernels *find_kernels() {
  return may_use_avx512() ? &kAvx512Kernels : may_use_avx2() ? &kAvx2Kernels : nullptr;
}

Buffer::Buffer(int64_t count) : memory_(c10::GetCPUAllocator()->allocate(count * sizeof(float))) {}

Buffer Buffer::zeros(int64_t count) {
  Buffer buffer(count);
  std::fill_n(buffer.data(), count, 0.F);
  return buffer;
}

void sum_all_rows(const float *a, int64_t rows, int64_t channels, float *sums, c10::function_ref<void(Range)> write_rows) {
  sum_in_parts(rows, std::clamp<int64_t>(rows / 64, 1, kMaxParts), channels, sums, [&](Range part, float *to) {
    write_rows(part);
    kernels().sum_rows(a + part.first * channels, nullptr, part.last - part.first, channels, to);
  });
}

bool Convolution::supports(const Geometry &g, bool weight_gradient) {
  if (!find_kernels()) return false;
  if (g.is_depthwise()) return has_depthwise_kernel(g.kernel, g.stride);
  return weight_gradient ? g.groups == 1 : g.has_narrow_groups() || count_merged_groups(g) > 0;
}

Convolution::Convolution(const Geometry &g, const float *weights, const float *bias)
    : geometry_(g),
      groups_(g.uses_depthwise_kernels() ? g.groups : g.groups / std::max<int64_t>(count_merged_groups(g), 1)),
      group_in_(g.in / groups_),
      group_out_(g.out / groups_),
      weights_(weights) {
  if (!bias) return;
  bias_ = Buffer::zeros(pad_to_panel(g.out));
  std::copy_n(bias, g.out, bias_.data());
}

Shape Convolution::shape_for(int64_t images, int64_t height, int64_t width) const {
  const Geometry &g = geometry_;
  const auto out_size = [&](int64_t size) { return (size + 2 * g.padding - g.kernel + g.stride) / g.stride; };
  return {images, height, width, g.in, out_size(height), out_size(width), g.out, g.kernel, g.stride, g.padding, g.has_narrow_groups() ? group_in_ : 1};
}

void Convolution::forward(const Shape &s, const float *x, const Output &out) {
  const float *const bias = bias_.data();
  if (geometry_.uses_depthwise_kernels()) {
    const float *const taps = packed(kTaps);
    return balance(s.images * s.out_height, 8 * s.out_width * s.out * s.group_width, 1, [&](Range rows) { kernels().depthwise(s, x, taps, bias, rows, out); });
  }
  if (suits_winograd(s)) return run_winograd(s, x, packed(kWinogradForward), bias, out);
  const float *const panels = packed(kForward);
  if (geometry_.is_pointwise()) return multiply_all({x, s.in, s.in, panels, bias}, s.out_pixels(), s.out, out);
  balance(s.out_pixels(), s.kernel * s.kernel * group_in_ * s.out, 2 * kMinRows, [&](Range pixels) { multiply_patches(s, x, panels, pixels, out); });
}

void Convolution::multiply_patches(const Shape &s, const float *x, const float *panels, Range pixels, const Output &out) const {
  const int64_t patch = s.kernel * s.kernel * group_in_;
  const float *const bias = bias_.data();
  for_each_band(pixels, patch, [&](Range band, float *patches) {
    for (int64_t group = 0; group < groups_; group++) {
      const int64_t column = group * group_out_;
      kernels().gather_patches(s, x, band, {group * group_in_, (group + 1) * group_in_}, patches);
      kernels().multiply({patches, patch, patch, panels + column * patch, bias ? bias + column : nullptr}, out,
                         {band.first, band.last - band.first, column, group_out_});
    }
  });
}

RowFunction Convolution::prepare_forward(const Shape &s, int64_t pixel_step, const Output &output) {
  const float *const weights = packed(geometry_.uses_depthwise_kernels() ? kTaps : kForward);
  return [=, this](const float *x, Range rows, float *y) {
    Output out = output;
    out.y = y;
    if (geometry_.uses_depthwise_kernels()) return kernels().depthwise(s, x, weights, bias_.data(), rows, out);
    const int64_t first = rows.first * s.out_width, last = rows.last * s.out_width;
    if (!geometry_.is_pointwise()) return multiply_patches(s, x, weights, {first, last}, out);
    kernels().multiply({x + first * pixel_step, pixel_step, s.in, weights, bias_.data()}, out, {first, last - first, 0, s.out});
  };
}

RowFunction Convolution::prepare_input_gradient(const Shape &s) {
  if (geometry_.uses_depthwise_kernels()) {
    const float *const taps = packed(geometry_.is_depthwise() ? kTaps : kBackwardTaps);
    return [=](const float *dy, Range rows, float *dx) { kernels().depthwise_input_gradient(s, dy, taps, rows, dx); };
  }
  return [s, panels = packed(kBackward)](const float *dy, Range rows, float *dx) {
    const int64_t first = rows.first * s.width;
    kernels().multiply({dy + first * s.out, s.out, s.out, panels, nullptr}, {dx, s.in}, {first, rows.last * s.width - first, 0, s.in});
  };
}

void Convolution::input_gradient(const Shape &s, const float *dy, float *dx) {
  if (geometry_.uses_depthwise_kernels()) {
    const RowFunction compute = prepare_input_gradient(s);
    return balance(s.images * s.height, 8 * s.width * s.in * s.group_width, 1, [&](Range rows) { compute(dy, rows, dx); });
  }
  if (suits_winograd(s)) {
    Shape reversed = s;
    std::swap(reversed.in, reversed.out);
    return run_winograd(reversed, dy, packed(kWinogradBackward), nullptr, {dx, s.in});
  }
  const float *const panels = packed(kBackward);
  if (geometry_.is_pointwise()) return multiply_all({dy, s.out, s.out, panels, nullptr}, s.out_pixels(), s.in, {dx, s.in});
  const int64_t patch = s.kernel * s.kernel * group_in_, out_pixels = s.out_height * s.out_width, image_size = s.height * s.width * s.in;
  // Patches overlap, so each image belongs to one thread.
  balance(s.images, out_pixels * patch * s.out, at::divup(2 * kMinRows, out_pixels), [&](Range images) {
    int64_t cleared = images.first;
    for_each_band({images.first * out_pixels, images.last * out_pixels}, patch, [&](Range band, float *patches) {
      for (; cleared * out_pixels < band.last; cleared++) std::fill_n(dx + cleared * image_size, image_size, 0.F);
      for (int64_t group = 0; group < groups_; group++) {
        const float *const own_panels = panels + group * pad_to_panel(patch) * group_out_;
        kernels().multiply({dy + band.first * s.out + group * group_out_, s.out, group_out_, own_panels, nullptr}, {patches, patch},
                           {0, band.last - band.first, 0, patch});
        kernels().scatter_patches(s, patches, band, {group * group_in_, (group + 1) * group_in_}, dx);
      }
    });
  });
}

void Convolution::weight_gradient(const Shape &s, const float *x, const float *dy, float *dw) const {
  const int64_t taps = s.kernel * s.kernel;
  if (geometry_.is_depthwise()) {
    const int64_t padded = pad_to_panel(s.in);
    const Buffer sums(taps * padded);
    sum_in_parts(s.images * s.out_height, kMaxParts, taps * padded, sums.data(), [&](Range rows, float *to) {
      std::fill_n(to, taps * padded, 0.F);
      kernels().depthwise_weight_gradient(s, x, dy, rows, to);
    });
    for (int64_t channel = 0; channel < s.in; channel++) {
      for (int64_t tap = 0; tap < taps; tap++) dw[channel * taps + tap] = sums.data()[tap * padded + channel];
    }
    return;
  }
  const int64_t patch = taps * s.in, pixels = s.out_pixels();
  // Computes a block of the sum over some pixels.
  const auto multiply_pixels = [&](Range part, product::Block block, float *to) {
    if (geometry_.is_pointwise()) {
      return product::multiply({dy + part.first * s.out, s.out, true}, {x + part.first * patch, patch}, part.last - part.first, to, patch, block);
    }
    for_each_band(part, patch, [&](Range band, float *patches) {
      kernels().gather_patches(s, x, band, {0, s.in}, patches);
      product::multiply({dy + band.first * s.out, s.out, true}, {patches, patch}, band.last - band.first, to, patch, block, {}, band.first > part.first);
    });
  };
  // Threads divide the pixels where partial sums are cheap, and otherwise the weights.
  constexpr int64_t kMaxPartialElements = 128 << 10, kPixelsPerPart = 512;
  const int64_t parts = std::min(pixels / kPixelsPerPart / 2 * 2, kMaxParts);
  if (parts > 0 && s.out * patch <= kMaxPartialElements) {
    return sum_in_parts(pixels, parts, s.out * patch, dw, [&](Range part, float *to) { multiply_pixels(part, {0, s.out, 0, patch}, to); });
  }
  const int64_t length = std::max(s.out, patch), unit = s.out >= patch ? product::kTileRows : product::kTileColumns;
  divide(at::divup(length, unit), unit * std::min(s.out, patch) * pixels, [&](Range units) {
    const int64_t first = units.first * unit, count = std::min(length, units.last * unit) - first;
    multiply_pixels({0, pixels}, s.out >= patch ? product::Block{first, count, 0, patch} : product::Block{0, s.out, first, count}, dw);
  });
}

// Tiles of 4 x 4 need four times the memory of the weights, and those of 2 x 2 less than twice.
int64_t Convolution::winograd_tile() const {
  constexpr int64_t kMaxChannelPairs = 640L * 640;
  if (geometry_.tile != 0) return geometry_.tile;
  return group_in_ * geometry_.out <= kMaxChannelPairs ? 4 : 2;
}

bool Convolution::suits_winograd(const Shape &s) const {
  if (geometry_.tile != 0) return true;
  const bool has_geometry = s.kernel == 3 && s.stride == 1 && s.padding == 1;
  if (!has_geometry || std::min(group_in_, group_out_) < kPanel) return false;
  const int64_t tile = winograd_tile(), products = at::divup(s.height, tile) * at::divup(s.width, tile) * (tile + 2) * (tile + 2);
  return 4 * products <= 3 * (9 * s.height * s.width);
}

void Convolution::run_winograd(const Shape &s, const float *x, const float *weights, const float *bias, const Output &out) const {
  const int64_t tile = winograd_tile(), points = (tile + 2) * (tile + 2), tiles = s.images * at::divup(s.height, tile) * at::divup(s.width, tile);
  const int64_t in = s.in / groups_, outputs = s.out / groups_, point_size = groups_ * in * pad_to_panel(outputs);
  // Each band of tiles reads all weights. If they fit the cache, threads take small bands of their own. Otherwise they share large ones.
  constexpr int64_t kCachedWeights = 1 << 20, kSmallBand = 24, kLargeBand = 132;
  const bool shares_bands = points * point_size > kCachedWeights || tiles < kSmallBand * at::get_num_threads();
  const int64_t length = shares_bands ? at::divup(tiles, at::divup(tiles, kLargeBand)) : kSmallBand;
  const int64_t in_step = pad_to_odd_lines(length * s.in), out_step = pad_to_odd_lines(length * s.out), weight_step = pad_to_odd_lines(point_size);
  const Buffer zeros = Buffer::zeros(s.in);
  const auto run_bands = [&](Range all) {
    // A single thread multiplies the points in order, so products can overwrite the inputs of earlier points, which are still cached.
    const int64_t overlap = count_available_threads() == 1 ? (points - 1) * std::min(in_step, out_step) : 0;
    const Buffer buffer(points * (out_step + in_step) - overlap);
    float *const products = buffer.data(), *const inputs = products + points * out_step - overlap;
    for (int64_t first = all.first; first < all.last; first += length) {
      const int64_t count = std::min(length, all.last - first);
      divide(count, 8 * points * s.in, [&](Range part) {
        kernels().transform_input(tile, s, x, zeros.data(), {first + part.first, first + part.last}, {inputs + part.first * s.in, in_step});
      });
      balance(points, count * point_size, 1, [&](Range part) {
        for (int64_t point = part.first; point < part.last; point++) {
          for (int64_t group = 0; group < groups_; group++) {
            kernels().multiply({inputs + point * in_step + group * in, s.in, in, weights + point * weight_step + group * outputs * in, nullptr},
                               {products + point * out_step, s.out}, {0, count, group * outputs, outputs});
          }
        }
      });
      divide(count, 8 * points * s.out, [&](Range part) {
        kernels().transform_output(tile, s, {products + part.first * s.out, out_step}, bias, {first + part.first, first + part.last}, out);
      });
    }
  };
  shares_bands ? run_bands({0, tiles}) : balance(tiles, points * point_size, 2 * kSmallBand, run_bands);
}

const float *Convolution::packed(Layout layout) {
  const std::scoped_lock lock(packing_);
  Buffer &buffer = packed_[layout];
  if (buffer.data()) return buffer.data();
  const bool is_winograd = layout == kWinogradForward || layout == kWinogradBackward;
  const bool is_taps = layout == kTaps || layout == kBackwardTaps;
  buffer = is_taps ? pack_taps(layout == kBackwardTaps) : is_winograd ? pack_points(layout == kWinogradBackward) : pack_panels(layout == kBackward);
  return buffer.data();
}

// Writes one panel of a tap's matrix, from a column on: of [group_in_ group_out_], or for the backward pass of its transpose.
void Convolution::pack_tap(int64_t group, int64_t tap, bool backward, int64_t column, float *to) const {
  const Geometry &g = geometry_;
  const int64_t own_in = g.in / g.groups, own_out = g.out / g.groups, filter_size = g.kernel * g.kernel * own_in;
  const float *const from = weights_ + group * group_out_ * filter_size + tap * own_in;
  if (groups_ == g.groups) {  // no groups are merged
    const int64_t depth = backward ? group_out_ : group_in_, columns = backward ? group_in_ : group_out_;
    return kernels().pack_panels(product::Factor{from, filter_size, !backward}.from(0, column), depth, std::min(kPanel, columns - column), to);
  }
  const Range all_in{0, group_in_}, all_out{0, group_out_};
  const Range inputs = backward ? Range{column, std::min(group_in_, column + kPanel)} : all_in;
  const Range outputs = backward ? all_out : Range{column, std::min(group_out_, column + kPanel)};
  std::fill_n(to, (backward ? group_out_ : group_in_) * kPanel, 0.F);
  for (int64_t o = outputs.first; o < outputs.last; o++) {
    const int64_t base = o / own_out * own_in;  // the first input of o within the merged group
    const float *const filter = from + o * filter_size - base;
    for (int64_t i = std::max(inputs.first, base); i < std::min(inputs.last, base + own_in); i++) {
      to[backward ? o * kPanel + i - column : i * kPanel + o - column] = filter[i];
    }
  }
}

// Per group, the panels of [patch group_out_], or for the backward pass of [group_out_ patch].
Buffer Convolution::pack_panels(bool backward) const {
  const int64_t taps = geometry_.kernel * geometry_.kernel, patch = taps * group_in_;
  const int64_t depth = backward ? group_out_ : patch, panels = at::divup(backward ? patch : group_out_, kPanel);
  Buffer buffer(groups_ * panels * depth * kPanel);
  divide(groups_ * panels, 16 * depth * kPanel, [&](Range part) {
    if (geometry_.groups == 1) {
      const int64_t first = part.first * kPanel, last = std::min(backward ? patch : group_out_, part.last * kPanel);
      return kernels().pack_panels(product::Factor{weights_, patch, !backward}.from(0, first), depth, last - first, buffer.data() + first * depth);
    }
    for (int64_t i = part.first; i < part.last; i++) {
      const int64_t group = i / panels, column = i % panels * kPanel;
      float *const to = buffer.data() + i * depth * kPanel;
      if (!backward) {
        for (int64_t tap = 0; tap < taps; tap++) pack_tap(group, tap, false, column, to + tap * group_in_ * kPanel);
      } else {  // each panel lies within one tap
        pack_tap(group, column / group_in_, true, column % group_in_, to);
      }
    }
  });
  return buffer;
}

// Per point and group, the panels of the transformed weights. The backward pass is a convolution with the taps reversed.
Buffer Convolution::pack_points(bool backward) const {
  const int64_t tile = winograd_tile(), panel_size = (backward ? group_out_ : group_in_) * kPanel;
  const int64_t panels = at::divup(backward ? group_in_ : group_out_, kPanel), step = pad_to_odd_lines(groups_ * panels * panel_size);
  Buffer buffer((tile + 2) * (tile + 2) * step);
  divide(groups_ * panels, 256 * panel_size, [&](Range part) {
    const Buffer taps(9 * panel_size);
    for (int64_t i = part.first; i < part.last; i++) {
      for (int64_t tap = 0; tap < 9; tap++) pack_tap(i / panels, backward ? 8 - tap : tap, backward, i % panels * kPanel, taps.data() + tap * panel_size);
      kernels().transform_weights(tile, taps.data(), panel_size, {buffer.data() + i * panel_size, step});
    }
  });
  return buffer;
}

Buffer Convolution::pack_taps(bool backward) const {
  const int64_t taps = geometry_.kernel * geometry_.kernel, padded = pad_to_panel(geometry_.in);
  Buffer buffer = Buffer::zeros(group_in_ * taps * padded);
  for (int64_t channel = 0; channel < geometry_.in; channel++) {
    for (int64_t member = 0; member < group_in_; member++) {
      const int64_t source = channel ^ member, output = backward ? source : channel, input = (backward ? channel : source) & (group_in_ - 1);
      for (int64_t tap = 0; tap < taps; tap++) buffer.data()[(member * taps + tap) * padded + source] = weights_[(output * taps + tap) * group_in_ + input];
    }
  }
  return buffer;
}

}  // namespace mp::packed
