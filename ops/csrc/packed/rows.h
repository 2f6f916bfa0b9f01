// Kernels that copy, add or scale rows of channels.
#pragma once

#include <algorithm>
#include <array>

#include "kernels.h"
#include "simd.h"

namespace mp::packed {
namespace {

// Calls f(offset in the images, offset in the rows, length) for each contiguous run of the patches of some output pixels.
// The first offset is negative for a run in the padding.
template <class F>
MP_ALWAYS_INLINE inline void for_each_patch_run(const Shape &shape, Range pixels, Range channels, F f) {
  const Shape s = shape;  // or each store would make the compiler read it again
  const int64_t count = channels.last - channels.first;
  int64_t x = pixels.first % s.out_width, y = pixels.first / s.out_width % s.out_height, image = pixels.first / s.out_width / s.out_height;
  for (int64_t pixel = pixels.first, to = 0; pixel < pixels.last; pixel++) {
    const int64_t left = x * s.stride - s.padding, top = y * s.stride - s.padding;
    const bool rows_are_contiguous = count == s.in && left >= 0 && left + s.kernel <= s.width;
    if (rows_are_contiguous && top >= 0 && top + s.kernel <= s.height) {
      int64_t from = ((image * s.height + top) * s.width + left) * s.in;
      for (int64_t row = 0; row < s.kernel; row++, from += s.width * s.in, to += s.kernel * count) f(from, to, s.kernel * count);
    } else {
      for (int64_t row = top; row < top + s.kernel; row++) {
        for (int64_t column = left; column < left + s.kernel; column++, to += count) {
          const bool inside = row >= 0 && row < s.height && column >= 0 && column < s.width;
          f(inside ? ((image * s.height + row) * s.width + column) * s.in + channels.first : -1, to, count);
        }
      }
    }
    if (++x == s.out_width) x = 0, y++;
    if (y == s.out_height) y = 0, image++;
  }
}

// Like FullVector, for a narrower type.
template <class V>
struct ShortVector {
  int64_t at;
  V load(const float *row) const {
    V v;
    std::memcpy(&v, row + at, sizeof v);
    return v;
  }
  void store(float *row, V v) const { std::memcpy(row + at, &v, sizeof v); }
};

// Like for_each_vector, but without the masked stores of AVX2. They are slow on AMD's processors, and runs of RGB pixels are short.
template <class F>
MP_ALWAYS_INLINE inline void for_each_part(int64_t n, F f) {
  if constexpr (kLanes == 16) return for_each_vector(n, f);
  using FourFloats = float __attribute__((vector_size(16)));
  int64_t i = 0;
  for (; i + kLanes <= n; i += kLanes) f(FullVector{i});
  if (i + 4 <= n) f(ShortVector<FourFloats>{i}), i += 4;
  if (i < n) f(ShortVector<float>{i++});
  if (i < n) f(ShortVector<float>{i++});
  if (i < n) f(ShortVector<float>{i});
}

inline void gather_any_patches(const Shape &s, const float *x, Range pixels, Range channels, float *rows) {
  const float *const below = x + s.stride * s.width * s.in;
  for_each_patch_run(s, pixels, channels, [&](int64_t from, int64_t to, int64_t length) MP_ALWAYS_INLINE {
    if (from < 0) return for_each_part(length, [&](auto lanes) MP_ALWAYS_INLINE { lanes.store(rows + to, decltype(lanes.load(x)){}); });
    for_each_part(length, [&](auto lanes) MP_ALWAYS_INLINE {
      prefetch(below + from + lanes.at);
      lanes.store(rows + to, lanes.load(x + from));
    });
  });
}

// Copies consecutive patches that lie inside an image, and whose rows take kVectors vectors. The last vector is stored in full, so up to
// kLanes elements after the last patch are overwritten.
template <int kVectors>
void gather_narrow_patches(const Shape &shape, const float *from, int64_t count, float *to) {
  const Shape s = shape;
  const int64_t length = s.kernel * s.in, row_size = s.width * s.in;
  constexpr int64_t kLast = (kVectors - 1) * kLanes;
  for (; count > 0; count--, from += s.stride * s.in) {
    prefetch(from + s.kernel * row_size), prefetch(from + (s.kernel + 1) * row_size);
    for (const float *row = from; row < from + s.kernel * row_size; row += row_size, to += length) {
      MP_UNROLL_ALL
      for (int64_t i = 0; i < kLast; i += kLanes) store(to + i, load(row + i));
      store(to + kLast, load_first(row + kLast, length - kLast));
    }
  }
}

inline void gather_patches(const Shape &s, const float *x, Range pixels, Range channels, float *rows) {
  static constexpr std::array kByVectors{gather_narrow_patches<1>, gather_narrow_patches<2>, gather_narrow_patches<3>};
  const int64_t patch = s.kernel * s.kernel * s.in, vectors = (s.kernel * s.in + kLanes - 1) / kLanes;
  const bool is_narrow = channels.last - channels.first == s.in && vectors <= std::ssize(kByVectors) && patch >= kLanes;
  if (!is_narrow) return gather_any_patches(s, x, pixels, channels, rows);
  const Range inner_columns{(s.padding + s.stride - 1) / s.stride, (s.width + s.padding - s.kernel + s.stride) / s.stride};
  int64_t done = pixels.first;
  for (int64_t row = pixels.first / s.out_width; row * s.out_width < pixels.last; row++) {
    const int64_t start = row * s.out_width, top = row % s.out_height * s.stride - s.padding;
    // The last patch is left out, since nothing after it may be overwritten.
    const Range inner{std::max(start + inner_columns.first, done), std::min(start + inner_columns.last, pixels.last - 1)};
    if (top < 0 || top + s.kernel > s.height || inner.first >= inner.last) continue;
    gather_any_patches(s, x, {done, inner.first}, channels, rows + (done - pixels.first) * patch);
    const int64_t corner = (row / s.out_height * s.height + top) * s.width + (inner.first - start) * s.stride - s.padding;
    kByVectors[vectors - 1](s, x + corner * s.in, inner.last - inner.first, rows + (inner.first - pixels.first) * patch);
    done = inner.last;
  }
  gather_any_patches(s, x, {done, pixels.last}, channels, rows + (done - pixels.first) * patch);
}

inline void scatter_patches(const Shape &s, const float *rows, Range pixels, Range channels, float *dx) {
  for_each_patch_run(s, pixels, channels, [&](int64_t to, int64_t from, int64_t length) MP_ALWAYS_INLINE {
    if (to < 0) return;
    for_each_part(length, [&](auto lanes) MP_ALWAYS_INLINE { lanes.store(dx + to, lanes.load(dx + to) + lanes.load(rows + from)); });
  });
}

inline void interleave(const float *a, const float *b, int64_t count, float *y) {
  int64_t i = 0;
  for (; i + 4 <= count; i += 4) {
    if (i % 8 == 0) prefetch(a + i + kStreamAhead), prefetch(b + i + kStreamAhead), prefetch(y + 2 * i + kStreamAhead);
    const __m128 even = _mm_loadu_ps(a + i), odd = _mm_loadu_ps(b + i);
    _mm_storeu_ps(y + 2 * i, _mm_unpacklo_ps(even, odd)), _mm_storeu_ps(y + 2 * i + 4, _mm_unpackhi_ps(even, odd));
  }
  for (; i < count; i++) y[2 * i] = a[i], y[2 * i + 1] = b[i];
}

inline void deinterleave(const float *y, int64_t count, float *a, float *b) {
  int64_t i = 0;
  for (; i + 4 <= count; i += 4) {
    const __m128 low = _mm_loadu_ps(y + 2 * i), high = _mm_loadu_ps(y + 2 * i + 4);
    _mm_storeu_ps(a + i, _mm_shuffle_ps(low, high, 0x88)), _mm_storeu_ps(b + i, _mm_shuffle_ps(low, high, 0xdd));
  }
  for (; i < count; i++) a[i] = y[2 * i], b[i] = y[2 * i + 1];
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
    for_each_vector(channels, [&](auto lanes) MP_ALWAYS_INLINE {
      prefetch(x + at + lanes.at + kStreamAhead), prefetch(y + at + lanes.at + kStreamAhead);
      lanes.store(y + at, lanes.load(x + at) * lanes.load(scale));
    });
  }
}

}  // namespace
}  // namespace mp::packed
