// Max pooling with libtorch's results: the first maximum of a window wins, or its last NaN.
#pragma once

#include <algorithm>
#include <limits>

#include "kernels.h"
#include "simd.h"

namespace mp::packed {
namespace {

inline Integers broadcast_tap(int64_t tap) { return Integers{} + static_cast<uint32_t>(tap); }

inline void max_pool(const Shape &s, const float *x, Range rows, float *y, uint8_t *taps) {
  const int64_t channels = s.in, kernel = s.kernel, row_size = s.width * channels;
  const auto taps_inside = [&](int64_t start, int64_t size) { return Range{std::max<int64_t>(-start, 0), std::min(kernel, size - start)}; };
  for (int64_t row = rows.first; row < rows.last; row++) {
    const int64_t top = row % s.out_height * s.stride - s.padding;
    const float *const top_row = x + (row / s.out_height * s.height + top) * row_size;
    for (int64_t column = 0; column < s.out_width; column++) {
      const int64_t left = column * s.stride - s.padding, pixel = row * s.out_width + column;
      const Range down = taps_inside(top, s.height), across = taps_inside(left, s.width);
      for_each_vector(channels, [&](auto lanes) MP_ALWAYS_INLINE {
        Vector largest = broadcast(-std::numeric_limits<float>::infinity());
        Integers tap = broadcast_tap(down.first * kernel + across.first);
        for (int64_t i = down.first; i < down.last; i++) {
          for (int64_t j = across.first; j < across.last; j++) {
            const Vector v = lanes.load(top_row + i * row_size + (left + j) * channels);
            const auto wins = (v > largest) | (v != v);  // NOLINT(misc-redundant-expression): tests for NaN
            largest = wins ? v : largest, tap = wins ? broadcast_tap(i * kernel + j) : tap;
          }
        }
        lanes.store(y + pixel * channels, largest);
        if (taps) store_bytes(taps + pixel * pad_to_panel(channels) + lanes.at, tap);
      });
    }
  }
}

// Each pixel collects from the windows that contain it, so dx is written once and need not be cleared.
inline void max_pool_gradient(const Shape &shape, const float *dy, const uint8_t *taps, Range rows, float *dx) {
  const Shape s = shape;
  const int64_t channels = s.in, padded = pad_to_panel(channels);
  for (int64_t row = rows.first; row < rows.last; row++) {
    const int64_t y = row % s.height + s.padding, first_row = row / s.height * s.out_height;
    const Range down{std::max<int64_t>(y - s.kernel + s.stride, 0) / s.stride, std::min(y / s.stride + 1, s.out_height)};
    Range across{0, 0};
    for (int64_t column = 0; column < s.width; column++) {
      const int64_t x = column + s.padding;
      while (across.first * s.stride + s.kernel <= x) across.first++;
      while (across.last * s.stride <= x && across.last < s.out_width) across.last++;
      for_each_vector(channels, [&](auto lanes) MP_ALWAYS_INLINE {
        Vector sum = broadcast(0);
        for (int64_t i = down.first; i < down.last; i++) {
          for (int64_t j = across.first; j < across.last; j++) {
            const int64_t window = (first_row + i) * s.out_width + j, tap = (y - i * s.stride) * s.kernel + x - j * s.stride;
            sum += load_bytes(taps + window * padded + lanes.at) == broadcast_tap(tap) ? lanes.load(dy + window * channels) : broadcast(0);
          }
        }
        lanes.store(dx + (row * s.width + column) * channels, sum);
      });
    }
  }
}

}  // namespace
}  // namespace mp::packed
