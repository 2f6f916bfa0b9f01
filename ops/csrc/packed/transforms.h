// The transforms of Winograd's algorithm for packed convolutions; ../winograd.h has the mathematics.
#pragma once

#include <algorithm>

#include "../winogradtiles.h"
#include "activation.h"

namespace mp::packed {
namespace {

using winograd::Four, winograd::Two;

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

template <class T>
void transform_weights_as(const float *taps, int64_t count, Points to) {
  for (int64_t at = 0; at < count; at += kLanes) {
    transform_square<3, T::kSide>([&](int i, int j) MP_ALWAYS_INLINE { return load(taps + (3 * i + j) * count + at); },
                                  [](const Vector *v, Vector *x) MP_ALWAYS_INLINE { T::weight(v, x); },
                                  [&](int i, int j, Vector v) MP_ALWAYS_INLINE { store(to.data + (T::kSide * i + j) * to.step + at, v); });
  }
}

template <class T>
void transform_input_as(const Shape &s, const float *x, const float *zeros, Range tiles, Points to) {
  for (int64_t index = tiles.first; index < tiles.last; index++, to.data += s.in) {
    const Corner corner = find_corner(s, T::kTile, index);
    const float *pixels[T::kSide][T::kSide];
    for (int i = 0; i < T::kSide; i++) {
      for (int j = 0; j < T::kSide; j++) {
        const int64_t row = corner.row + i - 1, column = corner.column + j - 1;
        const bool inside = row >= 0 && row < s.height && column >= 0 && column < s.width;
        pixels[i][j] = inside ? x + ((corner.image * s.height + row) * s.width + column) * s.in : zeros;
      }
    }
    for_each_vector(s.in, [&](auto lanes) MP_ALWAYS_INLINE {
      transform_square<T::kSide, T::kSide>(
          [&](int i, int j) MP_ALWAYS_INLINE { return lanes.load(pixels[i][j]); },
          [](const Vector *v, Vector *result) MP_ALWAYS_INLINE { T::input(v, result); },
          [&](int i, int j, Vector v) MP_ALWAYS_INLINE { lanes.store(to.data + (T::kSide * i + j) * to.step, v); });
    });
  }
}

template <class T>
void transform_output_as(const Shape &s, Points from, const float *bias, Range tiles, const Output &out) {
  for (int64_t index = tiles.first; index < tiles.last; index++, from.data += s.out) {
    const Corner corner = find_corner(s, T::kTile, index);
    const int64_t rows = std::min<int64_t>(T::kTile, s.height - corner.row), columns = std::min<int64_t>(T::kTile, s.width - corner.column);
    const int64_t pixel = (corner.image * s.height + corner.row) * s.width + corner.column;
    float *const y = out.y + pixel * s.out;
    for_each_vector(s.out, [&](auto lanes) MP_ALWAYS_INLINE {
      const Vector offset = bias ? lanes.load(bias) : broadcast(0);
      transform_square<T::kSide, T::kTile>([&](int i, int j) MP_ALWAYS_INLINE { return lanes.load(from.data + (T::kSide * i + j) * from.step); },
                                           [](const Vector *v, Vector *result) MP_ALWAYS_INLINE { T::output(v, result); },
                                           [&](int i, int j, Vector v) MP_ALWAYS_INLINE {
                                             if (i < rows && j < columns) lanes.store(y + (i * s.width + j) * s.out, v + offset);
                                           });
    });
    for (int64_t i = 0; i < rows; i++) finish(out, {pixel + i * s.width, columns, 0, s.out});
  }
}

inline void transform_weights(int64_t tile, const float *taps, int64_t count, Points to) {
  (tile == 4 ? transform_weights_as<Four> : transform_weights_as<Two>)(taps, count, to);
}

inline void transform_input(int64_t tile, const Shape &s, const float *x, const float *zeros, Range tiles, Points to) {
  (tile == 4 ? transform_input_as<Four> : transform_input_as<Two>)(s, x, zeros, tiles, to);
}

inline void transform_output(int64_t tile, const Shape &s, Points from, const float *bias, Range tiles, const Output &out) {
  (tile == 4 ? transform_output_as<Four> : transform_output_as<Two>)(s, from, bias, tiles, out);
}

}  // namespace
}  // namespace mp::packed
