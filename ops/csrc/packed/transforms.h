// The transforms of Winograd's algorithm for packed convolutions; ../winograd.h has the mathematics.
#pragma once

#include <algorithm>

#include "../winogradtiles.h"
#include "activation.h"

namespace mp::packed {
namespace {

using winograd::Four, winograd::Two;

// Prefetch distance. Each Winograd point is a memory stream, and hardware prefetchers track too few.
constexpr int64_t kPointsAhead = 2 * kPanel;

// Computes L v LT [kTo kTo] for v [kFrom kFrom], where apply(from, to) multiplies a vector by L.
template <int kFrom, int kTo, class Read, class Apply, class Write>
MP_ALWAYS_INLINE inline void transform_square(Read read, Apply apply, Write write) {
  Vector half[kTo][kFrom], result[kTo];
  MP_UNROLL_ALL
  for (int j = 0; j < kFrom; j++) {
    Vector column[kFrom];
    MP_UNROLL_ALL
    for (int i = 0; i < kFrom; i++) column[i] = read(i, j);
    apply(column, result);
    MP_UNROLL_ALL
    for (int i = 0; i < kTo; i++) half[i][j] = result[i];
  }
  MP_UNROLL_ALL
  for (int i = 0; i < kTo; i++) {
    apply(half[i], result);
    MP_UNROLL_ALL
    for (int j = 0; j < kTo; j++) write(i, j, result[j]);
  }
}

// The top left output pixel of a tile.
struct Corner {
  int64_t image, row, column;
};

inline Corner find_corner(const Shape &s, int64_t tile, int64_t index) {
  const int64_t down = (s.height + tile - 1) / tile, across = (s.width + tile - 1) / tile;
  return {index / across / down, index / across % down * tile, index % across * tile};
}

inline void advance_corner(const Shape &s, int64_t tile, Corner &c) {
  c.column += tile;
  if (c.column >= s.width) c.column = 0, c.row += tile;
  if (c.row >= s.height) c.row = 0, c.image++;
}

template <class T>
void transform_weights_as(const float *taps, int64_t count, Points to) {
  for (int64_t at = 0; at < count; at += kLanes) {
    transform_square<3, T::kSide>([&](int i, int j) MP_ALWAYS_INLINE { return load(taps + (3 * i + j) * count + at); },
                                  [](const Vector *v, Vector *x) MP_ALWAYS_INLINE { T::weight(v, x); },
                                  [&](int i, int j, Vector v) MP_ALWAYS_INLINE {
                                    float *const point = to.data + (T::kSide * i + j) * to.step + at;
                                    __builtin_prefetch(point + kPointsAhead);
                                    store(point, v);
                                  });
  }
}

// Transforms the pixels of each tile, with a border of 1 for an input and of 0 for the gradient of an output.
template <class T, int kBorder>
void transform_pixels(const Shape &s, const float *x, const float *zeros, Range tiles, Points to) {
  constexpr int kSize = T::kTile + 2 * kBorder;
  const int64_t channels = kBorder ? s.in : s.out;
  Corner corner = find_corner(s, T::kTile, tiles.first);
  for (int64_t index = tiles.first; index < tiles.last; index++, to.data += channels, advance_corner(s, T::kTile, corner)) {
    const float *pixels[kSize][kSize];
    for (int i = 0; i < kSize; i++) {
      const int64_t row = corner.row + i - kBorder, left = corner.column - kBorder;
      const uint64_t width = row >= 0 && row < s.height ? s.width : 0;
      const float *const first = x + ((corner.image * s.height + row) * s.width + left) * channels;
      MP_UNROLL_ALL
      for (int j = 0; j < kSize; j++) pixels[i][j] = static_cast<uint64_t>(left + j) < width ? first + j * channels : zeros;
    }
    for_each_vector(channels, [&](auto lanes) MP_ALWAYS_INLINE {
      float *point = to.data;
      transform_square<kSize, T::kSide>([&](int i, int j) MP_ALWAYS_INLINE { return lanes.load(pixels[i][j]); },
                                        [](const Vector *v, Vector *result) MP_ALWAYS_INLINE { kBorder ? T::input(v, result) : T::slope(v, result); },
                                        [&](int, int, Vector v) MP_ALWAYS_INLINE {
                                          asm("" : "+r"(point));  // or g++ keeps all addresses on the stack
                                          __builtin_prefetch(point + lanes.at + kPointsAhead);
                                          lanes.store(point, v), point += to.step;
                                        });
    });
  }
}

template <class T>
void transform_output_as(const Shape &s, Points from, const float *bias, Range tiles, const Output &out) {
  Corner corner = find_corner(s, T::kTile, tiles.first);
  for (int64_t index = tiles.first; index < tiles.last; index++, from.data += s.out, advance_corner(s, T::kTile, corner)) {
    const int64_t rows = std::min<int64_t>(T::kTile, s.height - corner.row), columns = std::min<int64_t>(T::kTile, s.width - corner.column);
    const int64_t pixel = (corner.image * s.height + corner.row) * s.width + corner.column;
    float *const y = out.y + pixel * out.channels;
    for_each_vector(s.out, [&](auto lanes) MP_ALWAYS_INLINE {
      const Vector offset = bias ? lanes.load(bias) : broadcast(0);
      const auto read = [&](int i, int j) MP_ALWAYS_INLINE {
        const float *const point = from.data + (T::kSide * i + j) * from.step;
        __builtin_prefetch(point + lanes.at + kPointsAhead);
        return lanes.load(point);
      };
      transform_square<T::kSide, T::kTile>(read, [](const Vector *v, Vector *result) MP_ALWAYS_INLINE { T::output(v, result); },
                                           [&](int i, int j, Vector v) MP_ALWAYS_INLINE {
                                             if (i < rows && j < columns) lanes.store(y + (i * s.width + j) * out.channels, v + offset);
                                           });
    });
    for (int64_t i = 0; i < rows; i++) finish(out, {pixel + i * s.width, columns, 0, s.out});
  }
}

inline void transform_weights(int64_t tile, const float *taps, int64_t count, Points to) {
  (tile == 4 ? transform_weights_as<Four> : transform_weights_as<Two>)(taps, count, to);
}

inline void transform_input(int64_t tile, const Shape &s, const float *x, const float *zeros, Range tiles, Points to) {
  (tile == 4 ? transform_pixels<Four, 1> : transform_pixels<Two, 1>)(s, x, zeros, tiles, to);
}

inline void transform_gradient(int64_t tile, const Shape &s, const float *dy, const float *zeros, Range tiles, Points to) {
  (tile == 4 ? transform_pixels<Four, 0> : transform_pixels<Two, 0>)(s, dy, zeros, tiles, to);
}

inline void transform_output(int64_t tile, const Shape &s, Points from, const float *bias, Range tiles, const Output &out) {
  (tile == 4 ? transform_output_as<Four> : transform_output_as<Two>)(s, from, bias, tiles, out);
}

}  // namespace
}  // namespace mp::packed
