// The one-dimensional transforms of Winograd's algorithm, for scalars or vectors V.
#pragma once

#include "clones.h"

namespace mp::winograd {

// The matrices of winograd.h times a vector, for tiles of 2 x 2 pixels.
struct Two {
  static constexpr int kTile = 2, kSide = 4;
  template <class V>
  MP_INLINE static void input(const V *x, V *to) {  // BT x
    to[0] = x[0] - x[2], to[1] = x[1] + x[2], to[2] = x[2] - x[1], to[3] = x[3] - x[1];
  }
  template <class V>
  MP_INLINE static void output(const V *m, V *to) {  // AT m
    to[0] = m[0] + m[1] + m[2], to[1] = m[1] - m[2] + m[3];
  }
  template <class V>
  MP_INLINE static void slope(const V *y, V *to) {  // A y
    to[0] = y[0], to[1] = y[0] + y[1], to[2] = y[0] - y[1], to[3] = y[1];
  }
  template <class V>
  MP_INLINE static void weight(const V *w, V *to) {  // G w
    const V even = .5f * (w[0] + w[2]), odd = .5f * w[1];
    to[0] = w[0], to[1] = even + odd, to[2] = even - odd, to[3] = w[2];
  }
  template <class V>
  MP_INLINE static void gathered(const V *m, V *to) {  // GT m
    const V even = .5f * (m[1] + m[2]);
    to[0] = m[0] + even, to[1] = .5f * (m[1] - m[2]), to[2] = even + m[3];
  }
};

// The same for tiles of 4 x 4.
struct Four {
  static constexpr int kTile = 4, kSide = 6;
  static constexpr float a = .70710678f, b = 1.41421356f, a2 = .5f, b2 = 2, a3 = a2 * a, b3 = b2 * b, kG = -2.f / 3, kH = 1.f / 6;
  template <class V>
  MP_INLINE static void input(const V *x, V *to) {
    const V even = x[4] - b2 * x[2], odd = a * (x[3] - b2 * x[1]), other = x[4] - a2 * x[2], rest = b * (x[3] - a2 * x[1]);
    to[0] = x[0] - 2.5f * x[2] + x[4], to[5] = x[1] - 2.5f * x[3] + x[5];
    to[1] = even + odd, to[2] = even - odd, to[3] = other + rest, to[4] = other - rest;
  }
  template <class V>
  MP_INLINE static void output(const V *m, V *to) {
    const V even = m[1] + m[2], odd = m[1] - m[2], other = m[3] + m[4], rest = m[3] - m[4];
    to[0] = m[0] + even + other, to[1] = a * odd + b * rest, to[2] = a2 * even + b2 * other, to[3] = a3 * odd + b3 * rest + m[5];
  }
  template <class V>
  MP_INLINE static void slope(const V *y, V *to) {
    const V even = y[0] + a2 * y[2], odd = a * y[1] + a3 * y[3], other = y[0] + b2 * y[2], rest = b * y[1] + b3 * y[3];
    to[0] = y[0], to[1] = even + odd, to[2] = even - odd, to[3] = other + rest, to[4] = other - rest, to[5] = y[3];
  }
  template <class V>
  MP_INLINE static void weight(const V *w, V *to) {
    const V even = kG * (w[0] + a2 * w[2]), odd = kG * a * w[1], other = kH * (w[0] + b2 * w[2]), rest = kH * b * w[1];
    to[0] = w[0], to[1] = even + odd, to[2] = even - odd, to[3] = other + rest, to[4] = other - rest, to[5] = w[2];
  }
  template <class V>
  MP_INLINE static void gathered(const V *m, V *to) {
    const V even = kG * (m[1] + m[2]), other = kH * (m[3] + m[4]);
    to[0] = m[0] + even + other, to[1] = kG * a * (m[1] - m[2]) + kH * b * (m[3] - m[4]), to[2] = a2 * even + b2 * other + m[5];
  }
};

}  // namespace mp::winograd
