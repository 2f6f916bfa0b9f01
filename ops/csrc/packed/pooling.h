// Pooling with libtorch's results: the first maximum of a window wins, or its last NaN, and sums go row by row.
#pragma once

#include <algorithm>
#include <limits>

#include "kernels.h"
#include "simd.h"

namespace mp::packed {
namespace {

inline Integers broadcast_tap(int64_t tap) { return Integers{} + static_cast<uint32_t>(tap); }

// The taps of the window from start on that lie within size pixels.
inline Range taps_inside(const Shape &s, int64_t start, int64_t size) { return {std::max<int64_t>(-start, 0), std::min(s.kernel, size - start)}; }

// Calls f(lanes, output pixel, first tap, visit) for each vector of the output. visit(g) calls g(input, tap) for its window.
template <class F>
MP_ALWAYS_INLINE inline void for_each_window(const Shape &shape, const float *x, Range rows, F f) {
  const Shape s = shape;
  const int64_t channels = s.in, row_size = s.width * channels;
  for (int64_t row = rows.first; row < rows.last; row++) {
    const int64_t top = row % s.out_height * s.stride - s.padding;
    const float *const top_row = x + (row / s.out_height * s.height + top) * row_size;
    for (int64_t column = 0; column < s.out_width; column++) {
      const int64_t left = column * s.stride - s.padding;
      const Range down = taps_inside(s, top, s.height), across = taps_inside(s, left, s.width);
      if (s.kernel == 3 && down.last - down.first == 3 && across.last - across.first == 3) {  // the usual window, unrolled
        const float *const corner = top_row + left * channels;
        for_each_vector(channels, [&](auto lanes) MP_ALWAYS_INLINE {
          f(lanes, row * s.out_width + column, 0, [&](auto g) MP_ALWAYS_INLINE {
            MP_UNROLL_ALL
            for (int tap = 0; tap < 9; tap++) {
              const float *const pixel = corner + tap / 3 * row_size + tap % 3 * channels;
              if (tap / 3 > 0 && tap % 3 > 0) prefetch(pixel + s.stride * row_size + lanes.at);
              g(lanes.load(pixel), tap);
            }
          });
        });
        continue;
      }
      for_each_vector(channels, [&](auto lanes) MP_ALWAYS_INLINE {
        f(lanes, row * s.out_width + column, down.first * s.kernel + across.first, [&](auto g) MP_ALWAYS_INLINE {
          for (int64_t i = down.first; i < down.last; i++) {
            for (int64_t j = across.first; j < across.last; j++) {
              const float *const pixel = top_row + i * row_size + (left + j) * channels;
              prefetch(pixel + s.stride * row_size + lanes.at);
              g(lanes.load(pixel), i * s.kernel + j);
            }
          }
        });
      });
    }
  }
}

template <bool kStoresTaps>
void max_pool_as(const Shape &s, const float *x, Range rows, float *y, uint8_t *taps) {
  for_each_window(s, x, rows, [=, channels = s.in](auto lanes, int64_t pixel, int64_t first_tap, auto visit) MP_ALWAYS_INLINE {
    Vector largest = broadcast(-std::numeric_limits<float>::infinity());
    Integers position = broadcast_tap(first_tap);
    visit([&](Vector v, int64_t tap) MP_ALWAYS_INLINE {
      const auto is_nan = v != v;  // NOLINT(misc-redundant-expression)
      position = (v > largest) | is_nan ? broadcast_tap(tap) : position;
      largest = is_nan ? v : clamp_below(largest, v);
    });
    lanes.store(y + pixel * channels, largest);
    if (kStoresTaps) store_bytes(taps + pixel * pad_to_panel(channels) + lanes.at, position);
  });
}

inline void max_pool(const Shape &s, const float *x, Range rows, float *y, uint8_t *taps) {
  (taps ? max_pool_as<true> : max_pool_as<false>)(s, x, rows, y, taps);
}

inline void sum_windows(const Shape &s, const float *x, Range rows, float *y) {
  for_each_window(s, x, rows, [=, channels = s.in](auto lanes, int64_t pixel, int64_t, auto visit) MP_ALWAYS_INLINE {
    Vector sum = broadcast(0);
    visit([&](Vector v, int64_t) MP_ALWAYS_INLINE { sum += v; });
    lanes.store(y + pixel * channels, sum);
  });
}

inline void divide_by_windows(const Shape &s, bool counts_padding, const float *from, Range rows, float *to) {
  const auto count_taps = [&, border = counts_padding ? s.padding : 0](int64_t index, int64_t size) {
    const Range taps = taps_inside(s, index * s.stride - s.padding + border, size + 2 * border);
    return taps.last - taps.first;
  };
  for (int64_t row = rows.first; row < rows.last; row++) {
    const int64_t down = count_taps(row % s.out_height, s.height);
    for (int64_t column = 0; column < s.out_width; column++) {
      const int64_t at = (row * s.out_width + column) * s.out;
      const Vector count = broadcast(static_cast<float>(down * count_taps(column, s.width)));
      for_each_vector(s.out, [&](auto lanes) MP_ALWAYS_INLINE { lanes.store(to + at, lanes.load(from + at) / count); });
    }
  }
}

// Each pixel sums term(lanes, window, tap) over the windows that contain it, so dx is written once and need not be cleared.
template <class F>
MP_ALWAYS_INLINE inline void collect_gradient(const Shape &shape, Range rows, float *dx, F term) {
  const Shape s = shape;
  const int64_t channels = s.in;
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
            sum += term(lanes, window, tap);
          }
        }
        lanes.store(dx + (row * s.width + column) * channels, sum);
      });
    }
  }
}

inline void max_pool_gradient(const Shape &s, const float *dy, const uint8_t *taps, Range rows, float *dx) {
  const int64_t channels = s.in, padded = pad_to_panel(channels);
  collect_gradient(s, rows, dx, [=](auto lanes, int64_t window, int64_t tap) MP_ALWAYS_INLINE {
    return load_bytes(taps + window * padded + lanes.at) == broadcast_tap(tap) ? lanes.load(dy + window * channels) : broadcast(0);
  });
}

inline void sum_windows_gradient(const Shape &s, const float *dy, Range rows, float *dx) {
  collect_gradient(s, rows, dx, [=, channels = s.in](auto lanes, int64_t window, int64_t) MP_ALWAYS_INLINE { return lanes.load(dy + window * channels); });
}

}  // namespace
}  // namespace mp::packed
