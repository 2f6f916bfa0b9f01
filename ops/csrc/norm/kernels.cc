// The kernels for the instruction set that the Makefile compiles this file for. V is a vector of channels, or one float.
#include "kernels.h"

#include <cstring>
#include <type_traits>

#if defined(__AVX512F__)
#define MP_KERNELS kAvx512Kernels
#define MP_VECTOR_BYTES 64
#elif defined(__AVX2__)
#define MP_KERNELS kAvx2Kernels
#define MP_VECTOR_BYTES 32
#else
#define MP_KERNELS kSse2Kernels
#define MP_VECTOR_BYTES 16
#endif

#define MP_UNROLL_GROUP _Pragma("GCC unroll 4")

namespace mp::norm {
namespace {

using Wide = float __attribute__((vector_size(MP_VECTOR_BYTES)));
using Four = float __attribute__((vector_size(16)));

template <class V>
constexpr int64_t kLanes = sizeof(V) / 4;

template <class V>
V load(const float *from) {
  V v;
  std::memcpy(&v, from, sizeof v);
  return v;
}

template <class V>
void store(float *to, V v) {
  std::memcpy(to, &v, sizeof v);
}

void prefetch(const float *address) { __builtin_prefetch(address, 0, 2); }

// Calls f<V, K>(first channel) for groups of K vectors that cover the channels.
template <int kGroup, class F>
void for_each_group(int64_t channels, F f) {
  int64_t i = 0;
  for (; i + kGroup * kLanes<Wide> <= channels; i += kGroup * kLanes<Wide>) f.template operator()<Wide, kGroup>(i);
  for (; kGroup > 1 && i + kLanes<Wide> <= channels; i += kLanes<Wide>) f.template operator()<Wide, 1>(i);
#ifdef __AVX512F__
  using Eight = float __attribute__((vector_size(32)));
  if (i + kLanes<Eight> <= channels) f.template operator()<Eight, 1>(i), i += kLanes<Eight>;
#endif
  for (; i + kLanes<Four> <= channels; i += kLanes<Four>) f.template operator()<Four, 1>(i);
  for (; i < channels; i++) f.template operator()<float, 1>(i);
}

// Calls f<V>(offset in the tensor, first channel) for all vectors of a block, in the order of memory.
template <class F>
void for_each_vector(Block b, F f) {
  for (int64_t row = b.offset; row < b.offset + b.rows * b.channels; row += b.channels) {
    for_each_group<1>(b.channels, [&]<class V, int>(int64_t i) { f.template operator()<V>(row + i, i); });
  }
}

// Calls f(offset in the tensor, index in the group) for the K vectors from a channel on, in each row of a block.
template <class V, int K, class F>
void for_each_row(Block b, int64_t channel, F f) {
  for (int64_t row = b.offset; row < b.offset + b.rows * b.channels; row += b.channels) {
    MP_UNROLL_GROUP
    for (int k = 0; k < K; k++) f(row + channel + k * kLanes<V>, k);
  }
}

template <class V>
V scale_and_shift(V x, Channels c, int64_t channel) {
  return x * load<V>(c.scale + channel) + load<V>(c.shift + channel);
}

// The gradient of a ReLU with input or output v. As in libtorch, NaN counts as positive.
template <class V>
V mask(V dy, V v) {
  return v <= 0 ? V{} : dy;
}

template <class V>
V relu6(V v) {
  v = v < 0 ? V{} : v;
  return v > 6.F ? V{} + 6.F : v;
}

// 1 / (1 + e^-v), with e^x = 2^n e^r and Taylor's series of e^r. |v| counts as 60 at most, so that later products are not subnormal.
template <class V>
V sigmoid(V v) {
  using Integers = std::conditional_t<kLanes<V> == 1, uint32_t, decltype(v < 0)>;
  constexpr float kRound = 0x1.8p23F;  // adding it leaves the nearest integer in the lowest bits
  V x = v > 60.F ? V{} - 60.F : -v;
  x = x > 60.F ? V{} + 60.F : x;
  const V rounded = x * 1.44269504F + kRound, n = rounded - kRound;
  const V r = x - n * 0.693359375F + n * 2.12194440e-4F, r2 = r * r;  // ln 2 in two parts
  const V power = __builtin_bit_cast(V, (__builtin_bit_cast(Integers, rounded) + 127) << 23);
  const V high = r2 * (1.F / 720) + (r * (1.F / 120) + 1.F / 24);
  return 1.F / (((high * r2 + (r * (1.F / 6) + .5F)) * r2 + (r + 1.F)) * power + 1.F);
}

[[gnu::flatten]] void sum_statistics(Block b, const float *x, float *sums) {
  const float fraction = 1.F / static_cast<float>(b.rows);
  const float *upcoming = x + b.upcoming;  // the processor does not prefetch for a walk down the columns
  for_each_group<4>(b.channels, [&]<class V, int K>(int64_t i) {
    V sum[K] = {}, squares[K] = {};
    for_each_row<V, K>(b, i, [&](int64_t at, int k) {
      prefetch(upcoming += kLanes<V> / 2);
      sum[k] += load<V>(x + at);
    });
    for_each_row<V, K>(b, i, [&](int64_t at, int k) {
      prefetch(upcoming += kLanes<V> / 2);
      const V distance = load<V>(x + at) - sum[k] * fraction;
      squares[k] += distance * distance;
    });
    MP_UNROLL_GROUP
    for (int k = 0; k < K; k++) store(sums + i + k * kLanes<V>, sum[k]), store(sums + b.channels + i + k * kLanes<V>, squares[k]);
  });
}

// Calls f(channel, first sum, second sum, rows) for the blocks in order.
template <class F>
void for_each_partial(const Partials &p, int64_t first, int64_t last, F f) {
  const float *sums = p.data;
  for (int64_t left = p.rows; left > 0; left -= p.block_rows, sums += 2 * p.channels) {
    const auto rows = static_cast<double>(left < p.block_rows ? left : p.block_rows);
#pragma omp simd
    for (int64_t i = first; i < last; i++) f(i, sums[i], sums[p.channels + i], rows);
  }
}

[[gnu::flatten]] void combine_statistics(const Partials &p, int64_t first, int64_t last, double *mean, double *variance) {
  for_each_partial(p, first, last, [=](int64_t i, double sum, double, double) { mean[i] += sum; });
  for (int64_t i = first; i < last; i++) mean[i] /= static_cast<double>(p.rows);
  for_each_partial(p, first, last, [=](int64_t i, double sum, double squares, double rows) {
    const double distance = sum / rows - mean[i];
    variance[i] += squares + rows * distance * distance;
  });
  for (int64_t i = first; i < last; i++) variance[i] /= static_cast<double>(p.rows);
}

[[gnu::flatten]] void normalize(Block b, Tail tail, Channels c, const float *x, const float *residual, float *y) {
  const int64_t ahead = b.upcoming - b.offset;
  const auto run = [&](auto finish) {
    for_each_vector(b, [&]<class V>(int64_t at, int64_t i) {
      prefetch(x + at + ahead), prefetch(y + at + ahead);
      store(y + at, finish(scale_and_shift(load<V>(x + at), c, i), at));
    });
  };
  const auto relu = []<class V>(V v, int64_t) { return v < 0 ? V{} : v; };
  switch (tail) {
    case Tail::none: return run([](auto v, int64_t) { return v; });
    case Tail::relu: return run(relu);
    case Tail::residual_relu: return run([&]<class V>(V v, int64_t at) { return relu(v + load<V>(residual + at), at); });
    case Tail::silu: return run([](auto v, int64_t) { return v * sigmoid(v); });
    case Tail::relu6: return run([](auto v, int64_t) { return relu6(v); });
    case Tail::hardswish: return run([](auto v, int64_t) { return v * relu6(v + 3.F) / 6.F; });
  }
}

[[gnu::flatten]] void activation_gradient(Block b, Tail tail, Channels c, const float *saved, const float *dy, float *g) {
  const int64_t ahead = b.upcoming - b.offset;
  const auto run = [&](auto pull_back) {
    for_each_vector(b, [&]<class V>(int64_t at, int64_t i) {
      prefetch(saved + at + ahead), prefetch(dy + at + ahead);
      const V v = load<V>(saved + at);
      store(g + at, pull_back(load<V>(dy + at), tail == Tail::residual_relu ? v : scale_and_shift(v, c, i)));
    });
  };
  switch (tail) {
    case Tail::silu:
      return run([](auto d, auto v) {
        const auto s = sigmoid(v);
        return d * s * (1.F + v * (1.F - s));
      });
    case Tail::relu6: return run([]<class V>(V d, V v) { return v < 6.F ? mask(d, v) : V{}; });
    case Tail::hardswish: return run([]<class V>(V d, V v) { return v <= -3.F ? V{} : v < 3.F ? d * (v / 3.F + .5F) : d; });
    default: return run([](auto d, auto v) { return mask(d, v); });
  }
}

template <bool kMasks>
[[gnu::flatten]] void sum_gradients_as(Block b, Channels c, const float *x, const float *g, float *sums) {
  int64_t upcoming = b.upcoming;
  for_each_group<4>(b.channels, [&]<class V, int K>(int64_t i) {
    V sum[K] = {}, products[K] = {};
    for_each_row<V, K>(b, i, [&](int64_t at, int k) {
      if (k * sizeof(V) % 64 == 0) prefetch(x + upcoming), prefetch(g + upcoming);
      upcoming += kLanes<V>;
      const int64_t channel = i + k * kLanes<V>;
      const V v = load<V>(x + at), d = kMasks ? mask(load<V>(g + at), scale_and_shift(v, c, channel)) : load<V>(g + at);
      sum[k] += d;
      products[k] += d * (v - load<V>(c.mean + channel));
    });
    MP_UNROLL_GROUP
    for (int k = 0; k < K; k++) store(sums + i + k * kLanes<V>, sum[k]), store(sums + b.channels + i + k * kLanes<V>, products[k]);
  });
}

void sum_gradients(Block b, Tail tail, Channels c, const float *x, const float *g, float *sums) {
  (tail == Tail::relu ? sum_gradients_as<true> : sum_gradients_as<false>)(b, c, x, g, sums);
}

[[gnu::flatten]] void combine_gradients(const Partials &p, int64_t first, int64_t last, double *sums, double *products) {
  for_each_partial(p, first, last, [=](int64_t i, double sum, double product, double) { sums[i] += sum, products[i] += product; });
}

template <bool kMasks, bool kTraining>
[[gnu::flatten]] void input_gradient_as(Block b, Channels c, Means means, const float *x, const float *g, float *dx) {
  const int64_t ahead = b.upcoming - b.offset;
  for_each_vector(b, [&]<class V>(int64_t at, int64_t i) {
    prefetch(g + at + ahead);
    if (kMasks || kTraining) prefetch(x + at + ahead);
    V d = load<V>(g + at);
    if (kMasks) d = mask(d, scale_and_shift(load<V>(x + at), c, i));
    if (kTraining) d -= load<V>(means.level + i) + (load<V>(x + at) - load<V>(c.mean + i)) * load<V>(means.ratio + i);
    store(dx + at, d * load<V>(c.scale + i));
  });
}

void input_gradient(Block b, Tail tail, Channels c, Means means, const float *x, const float *g, float *dx) {
  const auto masked = means.level ? input_gradient_as<true, true> : input_gradient_as<true, false>;
  const auto unmasked = means.level ? input_gradient_as<false, true> : input_gradient_as<false, false>;
  (tail == Tail::relu ? masked : unmasked)(b, c, means, x, g, dx);
}

}  // namespace

constexpr Kernels MP_KERNELS{
    .sum_statistics = sum_statistics,
    .combine_statistics = combine_statistics,
    .normalize = normalize,
    .activation_gradient = activation_gradient,
    .sum_gradients = sum_gradients,
    .combine_gradients = combine_gradients,
    .input_gradient = input_gradient,
};

}  // namespace mp::norm
