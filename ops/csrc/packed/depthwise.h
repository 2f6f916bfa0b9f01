// Depthwise convolutions. Each kernel keeps a run of pixels and one row of taps in registers, for one vector of channels, so that
// it loads every other pixel once per row of taps. K is the kernel size, and S the stride. The processor does not prefetch for such a walk,
// so each kernel prefetches the next rows.
#pragma once

#include <algorithm>

#include "activation.h"

namespace mp::packed {
namespace {

// The widths of all maps of a 224-pixel image are multiples of this.
constexpr int kExactRun = 7;

// Bit i is set if column first + i lies in a row of that width.
inline uint32_t columns_inside(int64_t first, int64_t width) {
  const auto below = [](int64_t n) { return (1U << std::clamp<int64_t>(n, 0, 31)) - 1; };
  return below(width - first) & ~below(-first);
}

// The rows of taps that meet the image, for the patch that starts at row top.
inline Range tap_rows(const Shape &s, int64_t top) { return {std::max<int64_t>(-top, 0), std::min(s.kernel, s.height - top)}; }

// With kExact, the runs fill each row exactly and the padding is K / 2, so only the ends of a run can lie outside the image.
template <int K, int S, bool kGrouped = false, bool kExact = false>
struct Depthwise {
  static constexpr int kRun = kExact ? kExactRun : 8;
  static constexpr int kSpan = (kRun - 1) * S + K;  // input pixels under a run

  using Exact = Depthwise<K, S, kGrouped, (K > 1)>;
  using ExactBackward = Depthwise<K, S, kGrouped, (K > 1 && S == 1)>;  // its run must be a multiple of the stride

  // Calls f(taps, row) for some rows, and for each channel of a group. The sums move to the lanes of the channels that they read,
  // which takes fewer permutations than moving the inputs.
  template <class F>
  MP_ALWAYS_INLINE static void for_each_source(const Shape &s, Vector (&sums)[kRun], const float *taps, Range rows, F f) {
    for (int64_t member = 0; member < (kGrouped ? s.group_width : 1); member++, taps += pad_to_panel(s.in) * K * K) {
      for (int64_t r = rows.first; r < rows.last; r++) f(taps, r);
      if constexpr (kGrouped) {
        const Integers indices = flip_lane_indices((member ^ (member + 1)) & (s.group_width - 1));
        MP_UNROLL_ALL
        for (Vector &sum : sums) sum = permute(sum, indices);
      }
    }
  }

  // Calls f(input, pixel of the run, column of the tap) for each product of a run with a row of taps.
  template <class Lanes, class F>
  MP_ALWAYS_INLINE static void for_each_product(Lanes lanes, const float *x, int64_t channels, uint32_t inside, F f) {
    MP_UNROLL_ALL
    for (int i = 0; i < kSpan; i++, x += channels) {
      asm("" : "+r"(x));  // or g++ keeps all offsets on the stack
      const bool may_be_outside = !kExact || i < K / 2 || i >= K / 2 + kRun * S;
      if (may_be_outside && !(inside >> i & 1U)) [[unlikely]] continue;
      const Vector input = lanes.load(x);
      MP_UNROLL_ALL
      for (int tap = 0; tap < K; tap++) {
        if (i >= tap && (i - tap) % S == 0 && (i - tap) / S < kRun) f(input, (i - tap) / S, tap);
      }
    }
  }

  static void forward(const Shape &shape, const float *x, const float *taps, const float *bias, Range rows, const Output &out) {
    constexpr int64_t kFinishedTogether = 1 << 10;  // elements
    const Shape s = shape;
    const int64_t channels = s.in, padded = pad_to_panel(channels), row_size = s.width * channels;
    for (int64_t row = rows.first; row < rows.last; row++) {
      const int64_t top = row % s.out_height * S - s.padding;
      const Range met = tap_rows(s, top);
      const float *const top_row = x + (row / s.out_height * s.height + top) * row_size;
      for (int64_t column = 0, unfinished = 0; column < s.out_width; column += kRun) {
        const int64_t left = column * S - s.padding, pixel = row * s.out_width + column;
        const int64_t count = kExact ? kRun : std::min<int64_t>(kRun, s.out_width - column);
        const uint32_t inside = columns_inside(left, s.width);
        const float *const patch = top_row + left * channels;
        float *const y = out.y + pixel * channels;
        const float *next_x = top_row + K * row_size + column * S * S * channels, *next_y = y + s.out_width * channels;
        for_each_vector(channels, [&](auto lanes) MP_ALWAYS_INLINE {
          if (!s.is_cached) prefetch_vectors<kRun * S * S>(next_x);
          prefetch_vectors<kRun>(next_y);
          Vector sums[kRun], weights[K];
          MP_UNROLL_ALL
          for (Vector &sum : sums) sum = bias ? load(bias + lanes.at) : broadcast(0);
          for_each_source(s, sums, taps + lanes.at, met, [&](const float *own_taps, int64_t r) MP_ALWAYS_INLINE {
            MP_UNROLL_ALL
            for (int tap = 0; tap < K; tap++) weights[tap] = load(own_taps + (r * K + tap) * padded);
            for_each_product(lanes, patch + r * row_size, channels, inside,
                             [&](Vector input, int i, int tap) MP_ALWAYS_INLINE { add_product(sums[i], input, weights[tap]); });
          });
          float *to = y;
          MP_UNROLL_ALL
          for (int i = 0; i < kRun; i++, to += channels) {
            asm("" : "+r"(to));
            if (i < count) lanes.store(to, sums[i]);
          }
        });
        unfinished += count;
        if (unfinished * channels < kFinishedTogether && column + count < s.out_width) continue;
        finish(out, {pixel + count - unfinished, unfinished, 0, channels});
        unfinished = 0;
      }
    }
  }

  static void input_gradient(const Shape &s, const float *dy, const float *taps, Range rows, float *dx) {
    constexpr int kBefore = (K - 1) / S, kAfter = (kRun - 1) / S;  // pixels of dy around the first of a run
    const int64_t channels = s.in, padded = pad_to_panel(channels), row_size = s.out_width * channels;
    for (int64_t row = rows.first; row < rows.last; row++) {
      const int64_t padded_row = row % s.height + s.padding;
      const Range sources{std::max<int64_t>(padded_row - K + S, 0) / S, std::min(padded_row / S + 1, s.out_height)};
      const float *const image = dy + row / s.height * s.out_height * row_size;
      // A run starts where a patch does, so that the same taps meet its pixels every time.
      for (int64_t column = -(s.padding % S); column < s.width; column += kRun) {
        const int64_t left = (column + s.padding) / S - kBefore;
        const uint32_t inside = columns_inside(left, s.out_width), written = columns_inside(column, s.width);
        float *const to = dx + (row * s.width + column) * channels;
        const float *next_dy = image + (padded_row / S + 1) * row_size + column / S * channels, *next_dx = to + s.width * channels;
        for_each_vector(channels, [&](auto lanes) MP_ALWAYS_INLINE {
          if (!s.is_cached) prefetch_vectors<kRun / S>(next_dy);
          prefetch_vectors<kRun>(next_dx);
          Vector sums[kRun], weights[K];
          MP_UNROLL_ALL
          for (Vector &sum : sums) sum = broadcast(0);
          for_each_source(s, sums, taps + lanes.at, sources, [&](const float *own_taps, int64_t r) MP_ALWAYS_INLINE {
            MP_UNROLL_ALL
            for (int tap = 0; tap < K; tap++) weights[tap] = load(own_taps + ((padded_row - r * S) * K + tap) * padded);
            const float *from = image + r * row_size + left * channels;
            MP_UNROLL_ALL
            for (int j = 0; j <= kBefore + kAfter; j++, from += channels) {
              asm("" : "+r"(from));
              const bool may_be_outside = !kExact || j < K / 2 || j >= K / 2 + kRun;
              if (may_be_outside && !(inside >> j & 1U)) [[unlikely]] continue;
              const Vector g = lanes.load(from);
              MP_UNROLL_ALL
              for (int tap = 0; tap < K; tap++) {
                const int i = (j - kBefore) * S + tap;
                if (i >= 0 && i < kRun) add_product(sums[i], g, weights[tap]);
              }
            }
          });
          MP_UNROLL_ALL
          for (int i = 0; i < kRun; i++) {
            if (kExact || (written >> i & 1U)) lanes.store(to + i * channels, sums[i]);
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
      const float *const top_row = x + (row / s.out_height * s.height + top) * row_size;
      for (int64_t column = 0; column < s.out_width; column += kRun) {
        const int64_t left = column * S - s.padding, count = std::min<int64_t>(kRun, s.out_width - column);
        const uint32_t inside = columns_inside(left, s.width);
        const float *const patch = top_row + left * channels;
        const float *const from = dy + (row * s.out_width + column) * channels;
        const float *next_x = top_row + K * row_size + column * S * S * channels, *next_dy = from + s.out_width * channels;
        for_each_vector(channels, [&](auto lanes) MP_ALWAYS_INLINE {
          prefetch_vectors<kRun * S * S>(next_x), prefetch_vectors<kRun>(next_dy);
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

// Like dispatch_depthwise, but also for narrow groups.
template <class F>
void dispatch_groups(const Shape &s, F f) {
  if (s.group_width == 1) return dispatch_depthwise(s, f);
  s.stride == 1 ? f(Depthwise<3, 1, true>()) : f(Depthwise<3, 2, true>());
}

inline bool has_exact_runs(const Shape &s) { return s.out_width % kExactRun == 0 && s.padding == s.kernel / 2 && s.width == s.out_width * s.stride; }

inline void depthwise(const Shape &s, const float *x, const float *taps, const float *bias, Range rows, const Output &out) {
  dispatch_groups(s, [&]<class D>(D) { (has_exact_runs(s) ? D::Exact::forward : D::forward)(s, x, taps, bias, rows, out); });
}

inline void depthwise_input_gradient(const Shape &s, const float *dy, const float *taps, Range rows, float *dx) {
  dispatch_groups(s, [&]<class D>(D) { (has_exact_runs(s) ? D::ExactBackward::input_gradient : D::input_gradient)(s, dy, taps, rows, dx); });
}

inline void depthwise_weight_gradient(const Shape &s, const float *x, const float *dy, Range rows, float *taps) {
  dispatch_depthwise(s, [&](auto kernel) { kernel.weight_gradient(s, x, dy, rows, taps); });
}

}  // namespace
}  // namespace mp::packed
