// Depthwise convolutions. Each kernel keeps a run of pixels and one row of taps in registers, for one vector of channels, so that
// it loads every other pixel once per row of taps. K is the kernel size, and S the stride.
#pragma once

#include <algorithm>

#include "activation.h"

namespace mp::packed {
namespace {

constexpr int kRun = 8;

// Bit i is set if column first + i lies in a row of that width.
inline uint32_t columns_inside(int64_t first, int64_t width) {
  const auto below = [](int64_t n) { return (1U << std::clamp<int64_t>(n, 0, 31)) - 1; };
  return below(width - first) & ~below(-first);
}

// The rows of taps that meet the image, for the patch that starts at row top.
inline Range tap_rows(const Shape &s, int64_t top) { return {std::max<int64_t>(-top, 0), std::min(s.kernel, s.height - top)}; }

template <int K, int S>
struct Depthwise {
  static constexpr int kSpan = (kRun - 1) * S + K;  // input pixels under a run

  // Calls f(input, pixel of the run, column of the tap) for each product of a run with a row of taps.
  template <class Lanes, class F>
  MP_ALWAYS_INLINE static void for_each_product(Lanes lanes, const float *x, int64_t channels, uint32_t inside, F f) {
    MP_UNROLL_ALL
    for (int i = 0; i < kSpan; i++, x += channels) {
      if (!(inside >> i & 1U)) continue;
      const Vector input = lanes.load(x);
      MP_UNROLL_ALL
      for (int tap = 0; tap < K; tap++) {
        if (i >= tap && (i - tap) % S == 0 && (i - tap) / S < kRun) f(input, (i - tap) / S, tap);
      }
    }
  }

  static void forward(const Shape &s, const float *x, const float *taps, const float *bias, Range rows, const Output &out) {
    const int64_t channels = s.in, padded = pad_to_panel(channels), row_size = s.width * channels;
    for (int64_t row = rows.first; row < rows.last; row++) {
      const int64_t top = row % s.out_height * S - s.padding;
      const Range met = tap_rows(s, top);
      for (int64_t column = 0; column < s.out_width; column += kRun) {
        const int64_t left = column * S - s.padding, count = std::min<int64_t>(kRun, s.out_width - column), pixel = row * s.out_width + column;
        const uint32_t inside = columns_inside(left, s.width);
        const float *const patch = x + (row / s.out_height * s.height + top) * row_size + left * channels;
        float *const y = out.y + pixel * channels;
        for_each_vector(channels, [&](auto lanes) MP_ALWAYS_INLINE {
          Vector sums[kRun], weights[K];
          MP_UNROLL_ALL
          for (Vector &sum : sums) sum = bias ? load(bias + lanes.at) : broadcast(0);
          for (int64_t r = met.first; r < met.last; r++) {
            MP_UNROLL_ALL
            for (int tap = 0; tap < K; tap++) weights[tap] = load(taps + (r * K + tap) * padded + lanes.at);
            for_each_product(lanes, patch + r * row_size, channels, inside,
                             [&](Vector input, int i, int tap) MP_ALWAYS_INLINE { add_product(sums[i], input, weights[tap]); });
          }
          MP_UNROLL_ALL
          for (int i = 0; i < kRun; i++) {
            if (i < count) lanes.store(y + i * channels, sums[i]);
          }
        });
        finish(out, {pixel, count, 0, channels});
      }
    }
  }

  static void input_gradient(const Shape &s, const float *dy, const float *taps, Range rows, float *dx) {
    constexpr int kBefore = (K - 1) / S, kAfter = (kRun - 1) / S;  // pixels of dy around the first of a run
    const int64_t channels = s.in, padded = pad_to_panel(channels), row_size = s.out_width * channels;
    for (int64_t row = rows.first; row < rows.last; row++) {
      const int64_t padded_row = row % s.height + s.padding;
      const Range sources{std::max<int64_t>(padded_row - K + S, 0) / S, std::min(padded_row / S + 1, s.out_height)};
      // A run starts where a patch does, so that the same taps meet its pixels every time.
      for (int64_t column = -(s.padding % S); column < s.width; column += kRun) {
        const int64_t left = (column + s.padding) / S - kBefore;
        const uint32_t inside = columns_inside(left, s.out_width), written = columns_inside(column, s.width);
        const float *const image = dy + row / s.height * s.out_height * row_size + left * channels;
        float *const to = dx + (row * s.width + column) * channels;
        for_each_vector(channels, [&](auto lanes) MP_ALWAYS_INLINE {
          Vector sums[kRun], weights[K];
          MP_UNROLL_ALL
          for (Vector &sum : sums) sum = broadcast(0);
          for (int64_t r = sources.first; r < sources.last; r++) {
            MP_UNROLL_ALL
            for (int tap = 0; tap < K; tap++) weights[tap] = load(taps + ((padded_row - r * S) * K + tap) * padded + lanes.at);
            const float *from = image + r * row_size;
            MP_UNROLL_ALL
            for (int j = 0; j <= kBefore + kAfter; j++, from += channels) {
              if (!(inside >> j & 1U)) continue;
              const Vector g = lanes.load(from);
              MP_UNROLL_ALL
              for (int tap = 0; tap < K; tap++) {
                const int i = (j - kBefore) * S + tap;
                if (i >= 0 && i < kRun) add_product(sums[i], g, weights[tap]);
              }
            }
          }
          MP_UNROLL_ALL
          for (int i = 0; i < kRun; i++) {
            if (written >> i & 1U) lanes.store(to + i * channels, sums[i]);
          }
        });
      }
    }
  }

  static void weight_gradient(const Shape &s, const float *x, const float *dy, Range rows, float *taps) {
    const int64_t channels = s.in, padded = pad_to_panel(channels), row_size = s.width * channels;
    for (int64_t row = rows.first; row < rows.last; row++) {
      const int64_t top = row % s.out_height * S - s.padding;
      const Range met = tap_rows(s, top);
      for (int64_t column = 0; column < s.out_width; column += kRun) {
        const int64_t left = column * S - s.padding, count = std::min<int64_t>(kRun, s.out_width - column);
        const uint32_t inside = columns_inside(left, s.width);
        const float *const patch = x + (row / s.out_height * s.height + top) * row_size + left * channels;
        const float *const from = dy + (row * s.out_width + column) * channels;
        for_each_vector(channels, [&](auto lanes) MP_ALWAYS_INLINE {
          Vector g[kRun], sums[K];
          MP_UNROLL_ALL
          for (int i = 0; i < kRun; i++) g[i] = i < count ? lanes.load(from + i * channels) : broadcast(0);
          for (int64_t r = met.first; r < met.last; r++) {
            float *const to = taps + r * K * padded + lanes.at;
            MP_UNROLL_ALL
            for (int tap = 0; tap < K; tap++) sums[tap] = load(to + tap * padded);
            for_each_product(lanes, patch + r * row_size, channels, inside,
                             [&](Vector input, int i, int tap) MP_ALWAYS_INLINE { add_product(sums[tap], input, g[i]); });
            MP_UNROLL_ALL
            for (int tap = 0; tap < K; tap++) store(to + tap * padded, sums[tap]);
          }
        });
      }
    }
  }
};

// Calls f with the Depthwise for a shape, for which has_depthwise_kernel must hold.
template <int K = 7, class F>
void dispatch_depthwise(const Shape &s, F f) {
  if constexpr (K > 1) {
    if (s.kernel < K) return dispatch_depthwise<K - 2>(s, f);
  }
  s.stride == 1 ? f(Depthwise<K, 1>()) : f(Depthwise<K, 2>());
}

inline void depthwise(const Shape &s, const float *x, const float *taps, const float *bias, Range rows, const Output &out) {
  dispatch_depthwise(s, [&](auto kernel) { kernel.forward(s, x, taps, bias, rows, out); });
}

inline void depthwise_input_gradient(const Shape &s, const float *dy, const float *taps, Range rows, float *dx) {
  dispatch_depthwise(s, [&](auto kernel) { kernel.input_gradient(s, dy, taps, rows, dx); });
}

inline void depthwise_weight_gradient(const Shape &s, const float *x, const float *dy, Range rows, float *taps) {
  dispatch_depthwise(s, [&](auto kernel) { kernel.weight_gradient(s, x, dy, rows, taps); });
}

}  // namespace
}  // namespace mp::packed
