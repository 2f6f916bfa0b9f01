// Layer scale (Touvron et al., 2021) and the residual addition on a GPU. Sums have a fixed order, as in fusednorm.cu.
//
//   y = x scale + residual,  dx = dy scale,  dscale = sum dy x
#include "tiles.cuh"

namespace mp::fused {
namespace {

template <class V>
__global__ void __launch_bounds__(kThreads) scale_output(Tiling t, Span<const V> x, Span<const V> residual, Span<const float> scales, Span<V> y) {
  const Column column(t);
  const PerChannel<V::kWidth> scale(scales, 0, t, column);
  for (int64_t i = column.begin; i < column.end; i += column.step) {
    const V in = x[i], shortcut = residual[i];
    V out;
    for (int k = 0; k < V::kWidth; k++) out.set(k, fmaf(in.get(k), scale[k], shortcut.get(k)));
    y[i] = out;
  }
}

// Writes dx and each chunk's sum of dy x, unless they are empty.
template <class V>
__global__ void __launch_bounds__(kThreads)
    scale_input_gradient(Tiling t, Span<const V> x, Span<const V> dy, Span<const float> scales, Span<V> dx, Span<float> partial) {
  const Column column(t);
  const PerChannel<V::kWidth> scale(scales, 0, t, column);
  Pair own[V::kWidth] = {};
  for (int64_t i = column.begin; i < column.end; i += column.step) {
    const V g = dy[i];
    V in = {}, out;
    if (x) in = x[i];
    for (int k = 0; k < V::kWidth; k++) {
      out.set(k, g.get(k) * scale[k]);
      own[k].first = fmaf(g.get(k), in.get(k), own[k].first);
    }
    if (dx) dx[i] = out;
  }
  if (partial) reduce_block(t, own, partial, [&](const Pair *pairs, int64_t stride) { return sum_pairs(pairs, stride, t.depth); });
}

__global__ void __launch_bounds__(kThreads) scale_parameter_gradient(Tiling t, Span<const float> partial, Span<float> dscale) {
  const Pair sums = sum_chunks(t, partial);
  if (threadIdx.y == 0 && fold_channel() < t.channels) dscale[fold_channel()] = sums.first;
}

template <class V>
void launch_forward(const ScaleForward &a, cudaStream_t stream) {
  const Tiling &t = a.tiling;
  const Launch l(t);
  scale_output<V><<<l.grid, l.block, 0, stream>>>(t, span<const V>(a.x, l.vectors), span<const V>(a.residual, l.vectors),
                                                  span<const float>(a.scale, t.channels), span<V>(a.y, l.vectors));
}

template <class V>
void launch_backward(const ScaleBackward &a, cudaStream_t stream) {
  const Tiling &t = a.tiling;
  const Launch l(t);
  scale_input_gradient<V><<<l.grid, l.block, 0, stream>>>(t, span<const V>(a.x, l.vectors), span<const V>(a.dy, l.vectors), span<const float>(a.scale, t.channels),
                                                          span<V>(a.dx, l.vectors), span<float>(a.partial, l.partials));
  if (!a.partial) return;
  scale_parameter_gradient<<<l.fold_grid, l.fold_block, 0, stream>>>(t, span<const float>(a.partial, l.partials), span<float>(a.dscale, t.channels));
}

}  // namespace
}  // namespace mp::fused

int mp_cuda_scale_forward(const mp::fused::ScaleForward *args, int gpu, void *stream) {
  return mp::fused::dispatch(args->tiling.dtype, args->tiling.channels, gpu,
                             [&](auto vector) { mp::fused::launch_forward<decltype(vector)>(*args, static_cast<cudaStream_t>(stream)); });
}

int mp_cuda_scale_backward(const mp::fused::ScaleBackward *args, int gpu, void *stream) {
  return mp::fused::dispatch(args->tiling.dtype, args->tiling.channels, gpu,
                             [&](auto vector) { mp::fused::launch_backward<decltype(vector)>(*args, static_cast<cudaStream_t>(stream)); });
}
