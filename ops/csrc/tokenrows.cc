#include "tokenrows.h"

#include <immintrin.h>

#include "dispatch.h"

#pragma GCC target("avx2,fma")

namespace mp::rows {
namespace {

using V = __m256;

inline V all(float x) { return _mm256_set1_ps(x); }

// Eight elements of a row.
struct Whole {
  int64_t at;
  V load(const float *row) const { return _mm256_loadu_ps(row + at); }
  void store(float *row, V v) const { _mm256_storeu_ps(row + at, v); }
  V inside(V v, V) const { return v; }
};

// Fewer, at its end. What lies beyond is read as 0.
struct Rest {
  int64_t at;
  __m256i mask;
  V load(const float *row) const { return _mm256_maskload_ps(row + at, mask); }
  void store(float *row, V v) const { _mm256_maskstore_ps(row + at, mask, v); }
  V inside(V v, V beyond) const { return _mm256_blendv_ps(beyond, v, _mm256_castsi256_ps(mask)); }
};

// Calls f with the parts of a row, in order.
template <class F>
[[gnu::always_inline, gnu::flatten]] inline void each(int64_t n, F &&f) {
  int64_t i = 0;
  for (; i + 8 <= n; i += 8) f(Whole{i});
  if (i < n) f(Rest{i, _mm256_cmpgt_epi32(_mm256_set1_epi32(static_cast<int>(n - i)), _mm256_setr_epi32(0, 1, 2, 3, 4, 5, 6, 7))});
}

// The sum, and the largest, of eight numbers, eight times.
inline V total(V v) {
  v += _mm256_permute2f128_ps(v, v, 1);
  v += _mm256_permute_ps(v, 0x4e);
  return v + _mm256_permute_ps(v, 0xb1);
}
inline V largest(V v) {
  v = _mm256_max_ps(v, _mm256_permute2f128_ps(v, v, 1));
  v = _mm256_max_ps(v, _mm256_permute_ps(v, 0x4e));
  return _mm256_max_ps(v, _mm256_permute_ps(v, 0xb1));
}

// e^x for x <= 0, as 2^n e^r with Taylor's series of e^r. Below e^-60 it is 0: later products would be subnormal, which is slow.
inline V exponential(V x) {
  const V n = _mm256_round_ps(x * 1.44269504f, _MM_FROUND_TO_NEAREST_INT | _MM_FROUND_NO_EXC);
  const V r = x - n * 0.693359375f + n * 2.12194440e-4f, r2 = r * r;  // ln 2 in two parts
  const V high = (r * (1.f / 5040) + 1.f / 720) * r2 + (r * (1.f / 120) + 1.f / 24);
  const V series = (high * r2 + (r * (1.f / 6) + .5f)) * r2 + r + 1.f;
  const V power = _mm256_castsi256_ps(_mm256_slli_epi32(_mm256_cvtps_epi32(n + 127.f), 23));
  return _mm256_andnot_ps(_mm256_cmp_ps(x, all(-60), _CMP_LT_OQ), series * power);
}

#pragma GCC push_options
#pragma GCC target("avx512f,avx512dq")

// softmax with the same bits, for AVX-512. The masked intrinsics avoid false warnings of g++ 12.
void wide_softmax(float *x, int64_t n, float scale) {
  const auto for_each_vector = [n](auto f) __attribute__((always_inline)) {
    int64_t i = 0;
    for (; i + 16 <= n; i += 16) f(i, 0xffff);
    if (i < n) f(i, (1U << (n - i)) - 1);
  };
  __m512 maxima = _mm512_set1_ps(x[0]);
  for_each_vector([&](int64_t i, __mmask16 lanes) { maxima = _mm512_mask_max_ps(maxima, lanes, maxima, _mm512_maskz_loadu_ps(lanes, x + i)); });
  const float most = largest(_mm256_max_ps(_mm512_extractf32x8_ps(maxima, 0), _mm512_extractf32x8_ps(maxima, 1)))[0];
  V sum = {};
  for_each_vector([&](int64_t i, __mmask16 lanes) __attribute__((always_inline)) {
    const __m512 v = (_mm512_maskz_loadu_ps(lanes, x + i) - most) * scale;
    const __m512 power = _mm512_maskz_roundscale_ps(0xffff, v * 1.44269504f, _MM_FROUND_TO_NEAREST_INT | _MM_FROUND_NO_EXC);
    const __m512 r = v - power * 0.693359375f + power * 2.12194440e-4f, r2 = r * r;
    const __m512 high = (r * (1.f / 5040) + 1.f / 720) * r2 + (r * (1.f / 120) + 1.f / 24);
    const __m512 series = (high * r2 + (r * (1.f / 6) + .5f)) * r2 + r + 1.f;
    const __m512 e = _mm512_maskz_scalef_ps(_mm512_mask_cmp_ps_mask(lanes, v, _mm512_set1_ps(-60), _CMP_NLT_UQ), series, power);
    _mm512_mask_storeu_ps(x + i, lanes, e);
    sum = sum + _mm512_extractf32x8_ps(e, 0) + _mm512_extractf32x8_ps(e, 1);
  });
  const float inverse = 1.f / total(sum)[0];
  for_each_vector([&](int64_t i, __mmask16 lanes) { _mm512_mask_storeu_ps(x + i, lanes, _mm512_maskz_loadu_ps(lanes, x + i) * inverse); });
}

#pragma GCC pop_options

}  // namespace

void add(const float *x, int64_t n, float *y) {
  each(n, [=](auto i) { i.store(y, i.load(y) + i.load(x)); });
}

void multiply(const float *a, const float *b, int64_t n, float *y) {
  each(n, [=](auto i) { i.store(y, i.load(a) * i.load(b)); });
}

// The normal distribution by Abramowitz and Stegun, 26.2.17, within 7.5e-8. Its density, which that needs, is also the rest of the derivative.
// Two short loops, because a processor overlaps more turns of these than of a long one.
void gelu(float *x, int64_t n, float *slope) {
  constexpr int64_t kPart = 256;
  float densities[kPart];
  for (; n > 0; n -= kPart, x += kPart, slope += slope ? kPart : 0) {
    const int64_t part = n < kPart ? n : kPart;
    each(part, [&](auto i) { i.store(densities, exponential(i.load(x) * i.load(x) * -.5f) * 0.39894228f); });
    each(part, [&](auto i) {
      const V v = i.load(x), density = i.load(densities), t = 1.f / (_mm256_andnot_ps(all(-0.f), v) * 0.2316419f + 1.f);
      const V tail = ((((t * 1.330274429f - 1.821255978f) * t + 1.781477937f) * t - 0.356563782f) * t + 0.319381530f) * (t * density);
      const V below = _mm256_blendv_ps(1.f - tail, tail, v);
      i.store(x, v * below);
      if (slope) i.store(slope, v * density + below);
    });
  }
}

void softmax(float *x, int64_t n, float scale) {
  if (may_use_avx512()) return wide_softmax(x, n, scale);
  V most = all(x[0]), sum = {};
  each(n, [&](auto i) { most = _mm256_max_ps(most, i.inside(i.load(x), most)); });
  most = largest(most);
  each(n, [&](auto i) {
    const V e = i.inside(exponential((i.load(x) - most) * scale), V{});
    i.store(x, e), sum += e;
  });
  const V share = 1.f / total(sum);
  each(n, [&](auto i) { i.store(x, i.load(x) * share); });
}

void softmax_backward(const float *p, int64_t n, float scale, float *g) {
  V mean = {};
  each(n, [&](auto i) { mean += i.load(p) * i.load(g); });
  mean = total(mean);
  each(n, [&](auto i) { i.store(g, (i.load(g) - mean) * i.load(p) * scale); });
}

// A loop for each step, because the steps of one row wait for one another, and those of several rows overlap.
void normalise(const float *x, const float *weight, const float *bias, int64_t rows, int64_t n, float eps, float *y, Moments *moments) {
  for (int64_t r = 0; r < rows; r++) {
    V sum = {};
    each(n, [&](auto i) { sum += i.load(x + r * n); });
    moments[r].mean = total(sum)[0] / static_cast<float>(n);
  }
  for (int64_t r = 0; r < rows; r++) {
    const V mean = all(moments[r].mean);
    V squares = {};
    each(n, [&](auto i) {
      const V d = i.inside(i.load(x + r * n) - mean, V{});
      squares += d * d;
      __builtin_prefetch(x + (rows + r) * n + i.at, 0, 2), __builtin_prefetch(y + (rows + r) * n + i.at, 0, 2);
    });
    moments[r].invstd = (1.f / _mm256_sqrt_ps(total(squares) / static_cast<float>(n) + eps))[0];
  }
  for (int64_t r = 0; r < rows; r++) {
    const V mean = all(moments[r].mean), invstd = all(moments[r].invstd);
    each(n, [&](auto i) { i.store(y + r * n, (i.load(x + r * n) - mean) * invstd * i.load(weight) + i.load(bias)); });
  }
}

// With u the normalised x and g = dy weight: dx = invstd (g - mean of g - u mean of g u).
void normalise_backward(const float *x, const float *dy, const float *weight, Moments of, int64_t n, float *dx, float *dweight, float *dbias) {
  V level = {}, ratio = {};
  each(n, [&](auto i) {
    const V u = (i.load(x) - of.mean) * of.invstd, d = i.load(dy), g = d * i.load(weight);
    level += g, ratio += g * u;
    if (dweight) i.store(dweight, i.load(dweight) + d * u), i.store(dbias, i.load(dbias) + d);
  });
  level = total(level) / static_cast<float>(n), ratio = total(ratio) / static_cast<float>(n);
  each(n, [&](auto i) { i.store(dx, (i.load(dy) * i.load(weight) - level - (i.load(x) - of.mean) * of.invstd * ratio) * of.invstd); });
}

}  // namespace mp::rows
