#include "fit.h"

#include <algorithm>
#include <cmath>
#include <cstdio>
#include <new>
#include <numeric>

#include "int4.h"
#include "pixel.h"

namespace mpp {
namespace {

constexpr int kBits = kWeightBits, kHalf = 1 << (kBits - 1);
constexpr int kColumns = 32;  // bytes of a row that are summed down at a time

// Where the middle begins: half of what is left over. Of two that are equally near it is the even one, or with floor the lower.
int64_t middle(int64_t scaled, int side, bool floor) {
  const int64_t over = scaled - side;
  return over / 2 + (!floor && over % 4 == 3);
}

MP_INLINE void across_loop(const uint8_t *row, const Span *spans, const int32_t *weights, int n, uint8_t *to) {
  for (int i = 0; i < n; i++, to += 3) {
    const int32_t *w = weights + spans[i].weight;
    const uint8_t *from = row + 3 * static_cast<int64_t>(spans[i].first);
    Int4 even = {kHalf, kHalf, kHalf, kHalf}, odd = {};
    int k = 0;
    for (; k + 2 <= spans[i].count; k += 2, from += 6) {
      even += load(from) * w[k];
      odd += load(from + 3) * w[k + 1];
    }
    if (k < spans[i].count) even += load(from) * w[k];
    Int4 v = (even + odd) >> kBits;  // bicubic weights overshoot
    v = v < 0 ? 0 : v;
    store(v > 255 ? 255 : v, to);
  }
}

MP_INLINE void down_loop(Ring ring, const int32_t *weights, uint8_t *to) {
  for (int64_t at = 0; at < ring.stride; at += kColumns) {
    int32_t sum[kColumns];
    for (int32_t &s : sum) s = kHalf;
    for (int k = 0, slot = ring.first % ring.length; k < ring.count; k++) {
      const uint8_t *row = ring.rows + slot * ring.stride + at;
      for (int i = 0; i < kColumns; i++) sum[i] += row[i] * weights[k];
      if (++slot == ring.length) slot = 0;
    }
    for (int i = 0; i < kColumns; i++) to[at + i] = static_cast<uint8_t>(std::clamp(sum[i] >> kBits, 0, 255));
  }
}

// Room for n pixels and for the vectors that write them.
int64_t room(int n) { return (3 * static_cast<int64_t>(n) + RowResizerAvx2::kSpareOutput + kColumns - 1) / kColumns * kColumns; }

// The weight of a pixel at distance x: a triangle, or Keys' cubic with a = -1/2.
double kernel(bool cubic, double x) {
  x = std::abs(x);
  if (!cubic) return std::max(1.0 - x, 0.0);
  return x < 1 ? (1.5 * x - 2.5) * x * x + 1 : x < 2 ? (((x - 5) * x + 8) * x - 4) * -0.5 : 0;
}

// The window that scales an entire axis to size pixels.
mpp_window squash(int32_t size, int32_t interpolation) { return {size, size, size, static_cast<int16_t>(interpolation), MPP_SQUASH}; }

}  // namespace

FitAxis::FitAxis(int length, int other, mpp_window window, bool mirrored) {
  const int size = window.aspect == MPP_PAD ? std::max(length, other) : length, lead = (size - length) / 2;
  const bool floor = window.aspect < 0;  // pixel.CropFloor
  const int64_t scaled = window.aspect > MPP_CROP || length <= other ? window.resize : static_cast<int64_t>(window.resize) * length / other;
  const bool cubic = window.interpolation == MPP_BICUBIC;
  const double scale = static_cast<double>(size) / static_cast<double>(scaled), stretch = std::max(scale, 1.0);
  const double reach = cubic ? 2 * stretch : stretch, part = 1.0 / stretch;
  const int64_t cut = middle(scaled, window.crop, floor) - middle(window.side, window.crop, floor);
  double nearest = scale * 0.5;  // accumulated, since Pillow's rounding errors decide between two pixels
  for (int64_t i = 0; i < cut && window.interpolation == MPP_NEAREST; i++) nearest += scale;
  std::vector<double> real;
  for (int i = 0; i < window.side; i++, nearest += scale) {
    const double centre = (static_cast<double>(cut + i) + 0.5) * scale;
    int first = std::max(static_cast<int>(centre - reach + 0.5), 0), end = std::min(static_cast<int>(centre + reach + 0.5), size);
    real.clear();
    if (window.interpolation == MPP_NEAREST) {
      first = std::min(static_cast<int>(nearest), size - 1);
      end = first + 1;
      real.push_back(1);
    } else {
      for (int at = first; at < end; at++) real.push_back(kernel(cubic, (at - centre + 0.5) * part));
    }
    const double sum = std::accumulate(real.begin(), real.end(), 0.0);
    // Padding is black, so it counts only in the sum of the weights.
    const int from = std::clamp(lead, first, end), to = std::clamp(lead + length, from, end);
    real.resize(static_cast<size_t>(to - first));
    real.erase(real.begin(), real.begin() + (from - first));
    first = from - lead;
    end = to - lead;
    if (mirrored) std::reverse(real.begin(), real.end());
    spans.push_back({first == end ? 0 : mirrored ? length - end : first, end - first, static_cast<int>(weights.size())});
    longest = std::max(longest, end - first);
    for (double w : real) weights.push_back(static_cast<int32_t>((w < 0 ? -0.5 : 0.5) + w / sum * (1 << kBits)));
  }
  if (mirrored) std::reverse(spans.begin(), spans.end());
}

Lie Lie::of(int orientation) {
  switch (orientation) {
    case 2: return {false, true, false};
    case 3: return {false, true, true};
    case 4: return {false, false, true};
    case 5: return {true, false, false};
    case 6: return {true, false, true};
    case 7: return {true, true, true};
    case 8: return {true, true, false};
  }
  return {false, false, false};
}

Fit::Fit(int width, int height, Lie lie, mpp_window across, mpp_window down, uint8_t *rgb)
    : width_(width), side_(across.side), new_height_(down.side), sideways_(lie.sideways), rgb_(rgb), across_(width, height, across, lie.across),
      down_(height, width, down, lie.down), stride_(room(lie.sideways ? width : across.side)),
      held_(static_cast<size_t>((down_.longest + 1) * stride_)) {
  if (mp::may_use_avx2() && across_.longest <= kMaxVectorTaps) {
    vector_across_.emplace(across_, width);
  }
}

Fit::Fit(mpp_region r, Lie lie, uint8_t *rgb)
    : Fit(r.width, r.height, lie, squash(r.new_width, r.interpolation), squash(r.new_height, r.interpolation), rgb) {}

std::pair<int, int> Fit::find_used_columns() const {
  int first = width_, end = 0;
  for (const Span &span : across_.spans) {
    first = std::min(first, span.first);
    end = std::max(end, span.first + span.count);
  }
  return {first, end};
}

void Fit::resize_row(const uint8_t *row, uint8_t *to) {
  if (vector_across_) {
    vector_across_->resize(row, to);
  } else {
    mp::Clones<across_loop>()(row, across_.spans.data(), across_.weights.data(), side_, to);
  }
}

void Fit::take(const uint8_t *row, bool beyond) {
  const int at = rows_++;
  if (done_ == new_height_ || at < down_.spans[done_].first) return;
  uint8_t *to = held_.data() + at % down_.longest * stride_;
  if (sideways_) {
    std::copy_n(row, 3 * static_cast<int64_t>(width_), to);
  } else {
    if (!beyond) {
      last_.assign(row, row + 3 * static_cast<int64_t>(width_));
      last_.push_back(0);
      row = last_.data();
    }
    resize_row(row, to);
  }
  finish_rows();
}

// Writes the rows of the square for which there is everything.
void Fit::finish_rows() {
  uint8_t *sum = held_.data() + down_.longest * stride_;
  for (; done_ < new_height_ && down_.spans[done_].first + down_.spans[done_].count <= rows_; done_++) {
    const Span &s = down_.spans[done_];
    const Ring ring{held_.data(), stride_, down_.longest, s.first, s.count};
    if (mp::may_use_avx2() && s.count <= kMaxVectorTaps) {
      sum_rows_avx2(ring, down_.weights.data() + s.weight, sum);
    } else {
      mp::Clones<down_loop>()(ring, down_.weights.data() + s.weight, sum);
    }
    uint8_t *to = rgb_ + 3 * static_cast<int64_t>(done_) * side_;
    if (sideways_) {
      last_.resize(static_cast<size_t>(room(side_)));  // the last pixel writes a byte beyond its row
      resize_row(sum, last_.data());
      std::copy_n(last_.data(), 3 * side_, to);
    } else {
      std::copy_n(sum, 3 * side_, to);
    }
  }
}

}  // namespace mpp

int mpp_resize_region(const uint8_t *from, int32_t width, mpp_region r, uint8_t *rgb, char *error) {
  try {
    mpp::Fit fit(r, mpp::Lie::of(1), rgb);
    for (int64_t y = 0; y < r.height; y++) fit.take(from + ((r.y + y) * width + r.x) * 3, y + 1 < r.height);
    return MPP_OK;
  } catch (const std::bad_alloc &) {
    std::snprintf(error, MPP_ERROR_BYTES, "out of memory resizing a region of %d x %d pixels", r.width, r.height);
    return MPP_MEMORY;
  }
}

int mpp_cut(const uint8_t *from, int32_t width, int32_t height, mpp_window window, uint8_t *rgb, char *error) {
  const int32_t side = window.side;
  if (width < 1 || height < 1 || side < 1 || side > MPP_MAX_SIDE || static_cast<int64_t>(width) * height > MPP_MAX_PIXELS) {
    std::snprintf(error, MPP_ERROR_BYTES, "%d x %d pixels into a square of %d: want 1 to %d pixels in all, and a side of 1 to %d", width, height, side,
                  MPP_MAX_PIXELS, MPP_MAX_SIDE);
    return MPP_ARGUMENT;
  }
  try {
    mpp::Fit fit(width, height, mpp::Lie::of(1), window, rgb);
    for (int32_t y = 0; y < height; y++) fit.take(from + static_cast<int64_t>(y) * width * 3, y + 1 < height);
    return MPP_OK;
  } catch (const std::bad_alloc &) {
    std::snprintf(error, MPP_ERROR_BYTES, "out of memory resizing an image of %d x %d pixels", width, height);
    return MPP_MEMORY;
  }
}
