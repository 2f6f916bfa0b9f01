// Batch norm, residual addition and ReLU or SiLU on a GPU; fusednorm.cc is the CPU's version.
//
//   v = (x - mean) scale + bias (+ residual),  y = max(v, 0),  scale = weight / sigma
//   g = dy where v > 0, else 0; the residual's gradient is g
//   with SiLU, y = v s and g = dy s (1 + v (1 - s)), where s = sigmoid(v)
//   dbias = sum g,  dweight = sum g (x - mean) / sigma
//   dx = scale (g - mean(g) - (x - mean) mean(g (x - mean)) / sigma^2); with running statistics dx = scale g
//
// Sums are float32 and have three stages with a fixed order: a thread's rows, a block's threads, and the blocks, in a kernel of their
// own. Every value has one writer, and there are no atomics. The file is compiled without fused multiply-adds, so that the backward
// pass recomputes the same v. With a residual, v would cost another read, so the forward pass saves its signs as a bit mask.
#include "tiles.cuh"

namespace mp::fused {
namespace {

// Merges the means and the sums of squared deviations (M2) of groups. The pivot is a group's mean, which limits cancellation.
struct Moments {
  float pivot;
  Pair sums = {0, 0};

  __device__ void add(float n, Pair group) {
    const float distance = group.first - pivot;
    sums.first += n * distance;
    sums.second += group.second + n * distance * distance;
  }
  // Returns the mean and M2 of all n values.
  __device__ Pair result(float n) const {
    const float shift = sums.first / n, m2 = sums.second - sums.first * shift;
    return {pivot + shift, m2 < 0 ? 0 : m2};
  }
};

template <int N>
struct Affine {
  PerChannel<N> mean, scale, bias;

  __device__ Affine(Span<const float> constants, const Tiling &t, const Column &column)
      : mean(constants, kMean, t, column), scale(constants, kScale, t, column), bias(constants, kBias, t, column) {}
  __device__ float apply(int k, float x) const { return (x - mean[k]) * scale[k] + bias[k]; }
};

// Whether ReLU passes the gradient at v. As in libtorch, it does at NaN.
__device__ inline bool passes(float v) { return !(v <= 0); }

__device__ inline float sigmoid(float v) { return 1 / (1 + expf(-v)); }

// The gradient of the activation's input. SiLU has its own kernels, because its registers would lower the occupancy of the others.
template <class V, bool kSiLU>
struct ActivationGradient {
  OutputGradient<V> dy;
  Span<const uint8_t> mask;
  bool recompute;  // the derivative follows from x

  __device__ V load(int64_t i, const V &x, const Affine<V::kWidth> &affine) const {
    V g = dy.load(i);
    if constexpr (kSiLU) {
      for (int k = 0; k < V::kWidth; k++) {
        const float v = affine.apply(k, x.get(k)), s = sigmoid(v);
        g.set(k, g.get(k) * s * (1 + v * (1 - s)));
      }
    } else {
      const unsigned bits = mask ? mask[i] : ~0u;
      for (int k = 0; k < V::kWidth; k++) {
        const bool passed = recompute ? passes(affine.apply(k, x.get(k))) : (bits >> k & 1) != 0;
        if (!passed) g.set(k, 0);
      }
    }
    return g;
  }
  int64_t bytes() const { return dy.bytes() + mask.bytes(); }
};

// Writes each chunk's mean and M2, by Welford's algorithm.
template <class V>
__global__ void __launch_bounds__(kThreads) norm_moments(Tiling t, Span<const V> x, Span<float> partial) {
  const Column column(t);
  Pair own[V::kWidth] = {};
  float seen = 0;
  for (int64_t i = column.begin; i < column.end; i += column.step) {
    const V in = x[i];
    seen += 1;
    const float fraction = 1 / seen;
    for (int k = 0; k < V::kWidth; k++) {
      const float distance = in.get(k) - own[k].first;
      own[k].first += distance * fraction;
      own[k].second += distance * (in.get(k) - own[k].first);
    }
  }
  const int64_t rows = rows_in_chunk(t, blockIdx.x);
  reduce_block(t, own, partial, [&](const Pair *pairs, int64_t stride) {
    const int64_t each = rows / t.depth, longer = rows % t.depth;
    Moments all{pairs[0].first};
    for (int64_t y = 0; y < t.depth && y < rows; y++) all.add(static_cast<float>(y < longer ? each + 1 : each), pairs[y * stride]);
    return all.result(static_cast<float>(rows));
  });
}

struct NormState {
  Span<const float> weight, bias;
  Span<float> running_mean, running_var;
  float momentum, eps;
};

// Writes the constants. If there are chunks' moments, it uses them and updates the running statistics.
__global__ void __launch_bounds__(kThreads) norm_constants(Tiling t, Span<const float> partial, NormState state, Span<float> constants) {
  const int64_t c = fold_channel();
  Moments all{0};
  if (partial && c < t.channels) {
    all.pivot = partial[c];
    for (int64_t chunk = threadIdx.y; chunk < t.chunks; chunk += kFoldDepth) {
      all.add(static_cast<float>(rows_in_chunk(t, chunk)), load_partial(t, partial, chunk));
    }
  }
  all.sums = fold_block(all.sums);
  if (threadIdx.y > 0 || c >= t.channels) return;
  float mean = state.running_mean[c], variance = state.running_var[c];
  if (partial) {
    const Pair batch = all.result(static_cast<float>(t.rows));
    state.running_mean[c] = (1 - state.momentum) * mean + state.momentum * batch.first;
    state.running_var[c] = (1 - state.momentum) * variance + state.momentum * (batch.second / static_cast<float>(t.rows - 1));
    mean = batch.first;
    variance = batch.second / static_cast<float>(t.rows);
  }
  const float inv_std = 1 / sqrtf(variance + state.eps);
  constants[kMean * t.channels + c] = mean;
  constants[kInvStd * t.channels + c] = inv_std;
  constants[kScale * t.channels + c] = inv_std * state.weight[c];
  constants[kBias * t.channels + c] = state.bias[c];
}

template <class V>
__global__ void __launch_bounds__(kThreads)
    norm_output(Tiling t, Span<const V> x, Span<const V> residual, Span<const float> constants, Activation activation, Span<V> y, Span<uint8_t> mask) {
  const Column column(t);
  const Affine<V::kWidth> affine(constants, t, column);
  for (int64_t i = column.begin; i < column.end; i += column.step) {
    const V in = x[i];
    V shortcut = {}, out;
    if (residual) shortcut = residual[i];
    unsigned bits = 0;
    for (int k = 0; k < V::kWidth; k++) {
      const float v = affine.apply(k, in.get(k)) + shortcut.get(k);
      bits |= static_cast<unsigned>(passes(v)) << k;
      if (activation == Activation::silu) {
        out.set(k, v * sigmoid(v));
      } else {
        out.set(k, activation == Activation::relu && !passes(v) ? 0 : v);
      }
    }
    y[i] = out;
    if (mask) mask[i] = static_cast<uint8_t>(bits);
  }
}

// Writes each chunk's sums of g and g (x - mean), and g itself if dresidual is not empty.
template <class V, bool kSiLU>
__global__ void __launch_bounds__(kThreads)
    norm_gradient_sums(Tiling t, Span<const V> x, ActivationGradient<V, kSiLU> gradient, Span<const float> constants, Span<V> dresidual, Span<float> partial) {
  const Column column(t);
  const Affine<V::kWidth> affine(constants, t, column);
  Pair own[V::kWidth] = {};
  for (int64_t i = column.begin; i < column.end; i += column.step) {
    const V in = x[i], g = gradient.load(i, in, affine);
    if (dresidual) dresidual[i] = g;
    for (int k = 0; k < V::kWidth; k++) {
      own[k].first += g.get(k);
      own[k].second += g.get(k) * (in.get(k) - affine.mean[k]);
    }
  }
  reduce_block(t, own, partial, [&](const Pair *pairs, int64_t stride) { return sum_pairs(pairs, stride, t.depth); });
}

// Writes the parameters' gradients, and means [2 C]: mean(g) and mean(g (x - mean)) / sigma^2.
__global__ void __launch_bounds__(kThreads)
    norm_parameter_gradients(Tiling t, Span<const float> partial, Span<const float> constants, Span<float> dweight, Span<float> dbias, Span<float> means) {
  const int64_t c = fold_channel();
  const Pair sums = sum_chunks(t, partial);
  if (threadIdx.y > 0 || c >= t.channels) return;
  const float inv_std = constants[kInvStd * t.channels + c], rows = static_cast<float>(t.rows);
  dweight[c] = sums.second * inv_std;
  dbias[c] = sums.first;
  if (!means) return;
  means[c] = sums.first / rows;
  means[t.channels + c] = sums.second * inv_std / rows * inv_std;
}

// Writes dx and dresidual, unless they are empty. means is empty in evaluation mode.
template <class V, bool kSiLU>
__global__ void __launch_bounds__(kThreads) norm_input_gradient(Tiling t, Span<const V> x, ActivationGradient<V, kSiLU> gradient, Span<const float> constants,
                                                                Span<const float> means, Span<V> dresidual, Span<V> dx) {
  const Column column(t);
  const Affine<V::kWidth> affine(constants, t, column);
  const PerChannel<V::kWidth> offset(means, 0, t, column), slope(means, 1, t, column);
  for (int64_t i = column.begin; i < column.end; i += column.step) {
    V in = {}, out;
    if (x) in = x[i];
    const V g = gradient.load(i, in, affine);
    if (dresidual) dresidual[i] = g;
    for (int k = 0; k < V::kWidth; k++) {
      const float through_statistics = means ? offset[k] + (in.get(k) - affine.mean[k]) * slope[k] : 0;
      out.set(k, (g.get(k) - through_statistics) * affine.scale[k]);
    }
    if (dx) dx[i] = out;
  }
}

Tiling make_elementwise(const Tiling &t) { return make_tiling(t.dtype, t.rows, t.channels, kElementwiseSpread); }

template <class V>
void launch_forward(const NormForward &a, cudaStream_t stream) {
  const Tiling &t = a.tiling, elementwise = make_elementwise(t);
  const Launch l(t), e(elementwise);
  const auto x = span<const V>(a.x, l.vectors);
  const NormState state = {span<const float>(a.weight, t.channels), span<const float>(a.bias, t.channels), span<float>(a.running_mean, t.channels),
                           span<float>(a.running_var, t.channels),  a.momentum,                            a.eps};
  if (a.partial) norm_moments<V><<<l.grid, l.block, 0, stream>>>(t, x, span<float>(a.partial, l.partials));
  if (!a.has_constants) norm_constants<<<l.fold_grid, l.fold_block, 0, stream>>>(t, span<const float>(a.partial, l.partials), state, span<float>(a.constants, l.constants));
  norm_output<V><<<e.grid, e.block, 0, stream>>>(elementwise, x, span<const V>(a.residual, l.vectors), span<const float>(a.constants, l.constants), a.activation,
                                                 span<V>(a.y, l.vectors), span<uint8_t>(a.mask, l.vectors));
}

template <class V, bool kSiLU>
void launch_backward(const NormBackward &a, cudaStream_t stream) {
  const Tiling &t = a.tiling, elementwise = make_elementwise(t);
  const Launch l(t), e(elementwise);
  const auto constants = span<const float>(a.constants, l.constants);
  auto x = span<const V>(a.x, l.vectors);
  auto dresidual = span<V>(a.dresidual, l.vectors);
  ActivationGradient<V, kSiLU> gradient = {{span<const V>(a.dy, l.vectors), span<const V>(a.dy_fork, l.vectors)}, span<const uint8_t>(a.mask, l.vectors), a.recomputed != Activation::none};
  if (a.partial) {
    norm_gradient_sums<<<l.grid, l.block, 0, stream>>>(t, x, gradient, constants, dresidual, span<float>(a.partial, l.partials));
    norm_parameter_gradients<<<l.fold_grid, l.fold_block, 0, stream>>>(t, span<const float>(a.partial, l.partials), constants, span<float>(a.dweight, t.channels),
                                                                       span<float>(a.dbias, t.channels), span<float>(a.means, 2 * t.channels));
    if (dresidual) {  // it holds g, so the next kernel needs neither the mask nor the sum
      gradient = {{span<const V>(a.dresidual, l.vectors), {}}, {}, false};
      dresidual = {};
    }
  }
  if (!a.dx && !dresidual) return;
  if (!a.means && !gradient.recompute) x = {};
  norm_input_gradient<<<e.grid, e.block, 0, stream>>>(elementwise, x, gradient, constants, span<const float>(a.means, 2 * t.channels), dresidual, span<V>(a.dx, l.vectors));
}

}  // namespace
}  // namespace mp::fused

int mp_cuda_norm_forward(const mp::fused::NormForward *args, int gpu, void *stream) {
  return mp::fused::dispatch(args->tiling.dtype, args->tiling.channels, gpu,
                             [&](auto vector) { mp::fused::launch_forward<decltype(vector)>(*args, static_cast<cudaStream_t>(stream)); });
}

int mp_cuda_norm_backward(const mp::fused::NormBackward *args, int gpu, void *stream) {
  return mp::fused::dispatch(args->tiling.dtype, args->tiling.channels, gpu, [&](auto vector) {
    using V = decltype(vector);
    const auto launch = args->recomputed == mp::fused::Activation::silu ? mp::fused::launch_backward<V, true> : mp::fused::launch_backward<V, false>;
    launch(*args, static_cast<cudaStream_t>(stream));
  });
}
