// Kernels that copy, add or scale rows of channels.
#pragma once

#include <algorithm>

#include "kernels.h"
#include "simd.h"

namespace mp::packed {
namespace {

// Calls f(offset in the images, offset in the rows, length) for each contiguous run of the patches of some output pixels.
// The first offset is negative for a run in the padding.
template <class F>
MP_ALWAYS_INLINE inline void for_each_patch_run(const Shape &s, Range pixels, Range channels, F f) {
  const int64_t count = channels.last - channels.first;
  int64_t x = pixels.first % s.out_width, y = pixels.first / s.out_width % s.out_height, image = pixels.first / s.out_width / s.out_height;
  for (int64_t pixel = pixels.first, to = 0; pixel < pixels.last; pixel++) {
    const int64_t left = x * s.stride - s.padding, top = y * s.stride - s.padding;
    const bool rows_are_contiguous = count == s.in && left >= 0 && left + s.kernel <= s.width;
    const int64_t run = rows_are_contiguous ? s.kernel : 1;
    for (int64_t row = top; row < top + s.kernel; row++) {
      for (int64_t column = left; column < left + s.kernel; column += run, to += run * count) {
        const bool inside = row >= 0 && row < s.height && column >= 0 && column < s.width;
        f(inside ? ((image * s.height + row) * s.width + column) * s.in + channels.first : -1, to, run * count);
      }
    }
    if (++x == s.out_width) x = 0, y++;
    if (y == s.out_height) y = 0, image++;
  }
}

// Calls f(index, Part{}) for parts that cover n elements once. Masked stores are slow on AMD's processors, and runs of
// RGB pixels are short.
template <class F>
MP_ALWAYS_INLINE inline void for_each_part(int64_t n, F f) {
  int64_t i = 0;
  for (; i + kLanes <= n; i += kLanes) f(i, Vector{});
  for (; i + 4 <= n; i += 4) f(i, __m128{});
  if (i < n) f(i++, float{});
  if (i < n) f(i++, float{});
  if (i < n) f(i, float{});
}

inline void gather_patches(const Shape &s, const float *x, Range pixels, Range channels, float *rows) {
  for_each_patch_run(s, pixels, channels, [&](int64_t from, int64_t to, int64_t length) MP_ALWAYS_INLINE {
    for_each_part(length, [&](int64_t i, auto part) MP_ALWAYS_INLINE {
      if (from >= 0) std::memcpy(&part, x + from + i, sizeof part);
      std::memcpy(rows + to + i, &part, sizeof part);
    });
  });
}

inline void scatter_patches(const Shape &s, const float *rows, Range pixels, Range channels, float *dx) {
  for_each_patch_run(s, pixels, channels, [&](int64_t to, int64_t from, int64_t length) MP_ALWAYS_INLINE {
    if (to < 0) return;
    for_each_part(length, [&](int64_t i, auto sum) MP_ALWAYS_INLINE {
      auto part = sum;
      std::memcpy(&sum, dx + to + i, sizeof sum), std::memcpy(&part, rows + from + i, sizeof part);
      sum += part;
      std::memcpy(dx + to + i, &sum, sizeof sum);
    });
  });
}

// Rows are summed in bands, which keeps the reads sequential and the rounding error small.
inline void sum_rows(const float *a, const float *b, int64_t rows, int64_t channels, float *sums) {
  constexpr int64_t kBand = 16;
  for (int64_t first = 0; first < rows; first += kBand) {
    const int64_t begin = first * channels, end = std::min(rows, first + kBand) * channels;
    int64_t upcoming = end;  // the processor does not prefetch for a walk down the columns
    for_each_vector(channels, [&](auto lanes) MP_ALWAYS_INLINE {
      Vector sum = broadcast(0);
      for (int64_t at = begin; at < end; at += channels, upcoming += kLanes) {
        __builtin_prefetch(a + upcoming, 0, 2);
        if (b) __builtin_prefetch(b + upcoming, 0, 2);
        sum = b ? fma(lanes.load(a + at), lanes.load(b + at), sum) : sum + lanes.load(a + at);
      }
      lanes.store(sums, first == 0 ? sum : sum + lanes.load(sums));
    });
  }
}

inline void scale_rows(const float *x, const float *scale, int64_t rows, int64_t channels, float *y) {
  for (int64_t at = 0; at < rows * channels; at += channels) {
    for_each_vector(channels, [&](auto lanes) MP_ALWAYS_INLINE { lanes.store(y + at, lanes.load(x + at) * lanes.load(scale)); });
  }
}

}  // namespace
}  // namespace mp::packed
