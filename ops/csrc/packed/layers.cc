// The packed layers as autograd functions: which arguments they accept, and what they save for the backward pass.
#include "layers.h"

#include "../guard.h"
#include "arguments.h"

namespace mp::packed {
namespace {

struct LayerBackward {
  enum Input { kX, kResidual, kWeight, kBias };

  Layer layer;
  Activation activation;
  std::vector<int64_t> input_sizes;

  Tensors operator()(BackwardNode &node, const at::Tensor &dy) const {
    const at::MemoryFormat format = format_for(layer->is_linear());
    const Shape s = shape_of(*layer, input_sizes);
    const at::Tensor x = node.saved(0), slopes = node.saved(1);
    const at::Tensor g = slopes.defined() ? reuse_or_allocate(dy, format) : dy;  // the gradient before the activation
    const auto apply_slopes = [&](Range rows) {
      if (slopes.defined()) find_kernels()->apply_slopes({nullptr, s.out, nullptr, activation, slopes.data_ptr()}, floats(dy), rows, g.data_ptr<float>());
    };
    at::Tensor dx, dweight, dbias;
    if (node.needs_gradient(kBias)) {
      dbias = at::empty({s.out}, g.options());
      sum_all_rows(floats(g), s.out_pixels(), s.out, dbias.data_ptr<float>(), apply_slopes);
    } else if (slopes.defined()) {
      divide_rows(s.out_pixels(), s.out, apply_slopes);
    }
    // dx is computed last, so that the next layer finds it in the cache.
    if (node.needs_gradient(kWeight)) {
      dweight = at::empty(layer->dense_weight.sizes(), g.options(), format);
      layer->convolution.weight_gradient(s, floats(x), floats(g), dweight.data_ptr<float>());
    }
    if (node.needs_gradient(kX)) {
      dx = at::empty(input_sizes, g.options(), format);
      layer->convolution.input_gradient(s, floats(g), dx.data_ptr<float>());
      if (layer->weight.defined()) layer->convolution.free_packed();
    }
    return {dx, node.needs_gradient(kResidual) ? g : at::Tensor(), dweight, dbias};
  }
};

// It saves the activation's derivative, and x only for the weight gradient. residual may be undefined.
at::Tensor apply_layer(const Layer &layer, const at::Tensor &x, const at::Tensor &residual, Activation activation) {
  const bool is_depthwise = layer->geometry.uses_depthwise_kernels(), is_trained = layer->weight.defined();
  RECORD_FUNCTION(is_depthwise ? "mp::packed_depthwise" : "mp::packed_layer", c10::ArrayRef<const c10::IValue>{});
  const at::MemoryFormat format = format_for(layer->is_linear());
  const Shape s = shape_of(*layer, x.sizes());
  const Tensors inputs{x, residual, layer->weight, layer->bias};
  at::Tensor y = at::empty(output_sizes(*layer, x.sizes()), x.options(), format);
  const at::Tensor slopes = std::ranges::any_of(inputs, gets_gradient) ? allocate_slopes(s, activation) : at::Tensor();
  layer->convolution.forward(s, floats(x), {y.data_ptr<float>(), s.out, floats(residual), activation, bytes(slopes)});
  if (is_trained) layer->convolution.free_packed();  // trained weights serve one pass, and the graph would keep the copy
  const char *const name = is_depthwise ? "mp::packed_depthwise_backward" : "mp::packed_layer_backward";
  BackwardNode::attach(y, {name, format, inputs, {is_trained ? x : at::Tensor(), slopes}}, LayerBackward{layer, activation, x.sizes().vec()});
  return y;
}

// It saves one byte per output, where libtorch saves eight and the input.
at::Tensor max_pool(const at::Tensor &x, const Shape &s) {
  RECORD_FUNCTION("mp::max_pool", c10::ArrayRef<const c10::IValue>{});
  at::Tensor y = at::empty({s.images, s.out, s.out_height, s.out_width}, x.options(), kChannelsLast);
  const at::Tensor taps = gets_gradient(x) ? allocate_taps(s) : at::Tensor();
  divide_rows(s.images * s.out_height, s.width * s.in, [&](Range rows) {
    find_kernels()->max_pool(s, floats(x), rows, y.data_ptr<float>(), bytes(taps));
  });
  BackwardNode::attach(y, {"mp::max_pool_backward", kChannelsLast, {x}, {taps}}, [s](BackwardNode &node, const at::Tensor &dy) -> Tensors {
    const at::Tensor dx = at::empty({s.images, s.in, s.height, s.width}, dy.options(), kChannelsLast), saved_taps = node.saved(0);
    divide_rows(s.images * s.height, s.width * s.in,
                [&](Range rows) { find_kernels()->max_pool_gradient(s, floats(dy), saved_taps.const_data_ptr<uint8_t>(), rows, dx.data_ptr<float>()); });
    return {dx};
  });
  return y;
}

at::Tensor average_pool(const at::Tensor &x, const Shape &s, bool counts_padding) {
  RECORD_FUNCTION("mp::average_pool", c10::ArrayRef<const c10::IValue>{});
  at::Tensor y = at::empty({s.images, s.out, s.out_height, s.out_width}, x.options(), kChannelsLast);
  divide_rows(s.images * s.out_height, s.width * s.in, [&](Range rows) {
    for (int64_t row = rows.first; row < rows.last; row++) {
      find_kernels()->sum_windows(s, floats(x), {row, row + 1}, y.data_ptr<float>());
      find_kernels()->divide_by_windows(s, counts_padding, floats(y), {row, row + 1}, y.data_ptr<float>());
    }
  });
  BackwardNode::attach(y, {"mp::average_pool_backward", kChannelsLast, {x}, {}}, [=](BackwardNode &, const at::Tensor &dy) -> Tensors {
    const at::Tensor g = reuse_or_allocate(dy, kChannelsLast), dx = at::empty({s.images, s.in, s.height, s.width}, dy.options(), kChannelsLast);
    divide_rows(s.images * s.out_height, s.out_width * s.out,
                [&](Range rows) { find_kernels()->divide_by_windows(s, counts_padding, floats(dy), rows, g.data_ptr<float>()); });
    divide_rows(s.images * s.height, s.width * s.in, [&](Range rows) { find_kernels()->sum_windows_gradient(s, floats(g), rows, dx.data_ptr<float>()); });
    return {dx};
  });
  return y;
}

Tensors interleave_channels_backward(BackwardNode &, const at::Tensor &dy) {
  const auto allocate = [&] { return at::empty({dy.size(0), dy.size(1) / 2, dy.size(2), dy.size(3)}, dy.options(), kChannelsLast); };
  const at::Tensor da = allocate(), db = allocate();
  divide_rows(da.numel(), 2, [&](Range pairs) {
    const int64_t at = pairs.first;
    find_kernels()->deinterleave(floats(dy) + 2 * at, pairs.last - at, da.data_ptr<float>() + at, db.data_ptr<float>() + at);
  });
  return {da, db};
}

at::Tensor interleave_channels(const at::Tensor &a, const at::Tensor &b) {
  RECORD_FUNCTION("mp::interleave_channels", c10::ArrayRef<const c10::IValue>{});
  const int64_t channels = a.size(1), even_step = a.stride(3), odd_step = b.stride(3);
  at::Tensor y = at::empty({a.size(0), 2 * channels, a.size(2), a.size(3)}, a.options(), kChannelsLast);
  const float *const even = floats(a), *const odd = floats(b);
  float *const to = y.data_ptr<float>();
  divide_rows(a.numel() / channels, 2 * channels, [&, interleave = find_kernels()->interleave](Range pixels) {
    for (int64_t i = pixels.first; i < pixels.last; i++) interleave(even + i * even_step, odd + i * odd_step, channels, to + 2 * i * channels);
  });
  BackwardNode::attach(y, {"mp::interleave_channels_backward", kChannelsLast, {a, b}, {}}, interleave_channels_backward);
  return y;
}

// Calls f(offset in the maps, offset in a tensor [N C 1 1], pixels, channels) for each image of x [N C H W].
template <class F>
void for_each_image(const at::Tensor &x, const F &f) {
  const int64_t channels = x.size(1), pixels = x.size(2) * x.size(3);
  divide_rows(x.size(0), pixels * channels, [&](Range images) {
    for (int64_t i = images.first; i < images.last; i++) f(i * pixels * channels, i * channels, pixels, channels);
  });
}

at::Tensor allocate_per_map(const at::Tensor &x) { return at::empty({x.size(0), x.size(1), 1, 1}, x.options(), kChannelsLast); }

// Its gradient is a broadcast view, where libtorch's is a full tensor in the other memory format.
at::Tensor spatial_mean(const at::Tensor &x) {
  RECORD_FUNCTION("mp::spatial_mean", c10::ArrayRef<const c10::IValue>{});
  at::Tensor y = allocate_per_map(x);
  for_each_image(x, [&](int64_t maps, int64_t image, int64_t pixels, int64_t channels) {
    find_kernels()->sum_rows(floats(x) + maps, nullptr, pixels, channels, y.data_ptr<float>() + image);
  });
  y.div_(x.size(2) * x.size(3));
  BackwardNode::attach(y, {"mp::spatial_mean_backward", kChannelsLast, {x}, {}},
                       [sizes = x.sizes().vec()](BackwardNode &, const at::Tensor &dy) -> Tensors { return {dy.div(sizes[2] * sizes[3]).expand(sizes)}; });
  return y;
}

Tensors channel_gate_backward(BackwardNode &node, const at::Tensor &dy) {
  const at::Tensor x = node.saved(0), gate = node.saved(1);
  const at::Tensor dx = node.needs_gradient(0) ? reuse_or_allocate(dy, kChannelsLast) : at::Tensor();
  const at::Tensor dgate = node.needs_gradient(1) ? allocate_per_map(x) : at::Tensor();
  for_each_image(x, [&](int64_t maps, int64_t image, int64_t pixels, int64_t channels) {
    if (dgate.defined()) find_kernels()->sum_rows(floats(dy) + maps, floats(x) + maps, pixels, channels, dgate.data_ptr<float>() + image);
    if (dx.defined()) find_kernels()->scale_rows(floats(dy) + maps, floats(gate) + image, pixels, channels, dx.data_ptr<float>() + maps);
  });
  return {dx, dgate};
}

at::Tensor channel_gate(const at::Tensor &x, const at::Tensor &gate, bool may_overwrite) {
  RECORD_FUNCTION("mp::channel_gate", c10::ArrayRef<const c10::IValue>{});
  const bool overwrites = may_overwrite && !x.requires_grad() && !gate.requires_grad() && x.suggest_memory_format() == kChannelsLast;
  at::Tensor y = overwrites ? x : at::empty(x.sizes(), x.options(), kChannelsLast);
  for_each_image(x, [&](int64_t maps, int64_t image, int64_t pixels, int64_t channels) {
    find_kernels()->scale_rows(floats(x) + maps, floats(gate) + image, pixels, channels, y.data_ptr<float>() + maps);
  });
  BackwardNode::attach(y, {"mp::channel_gate_backward", kChannelsLast, {x, gate}, {x, gate}}, channel_gate_backward);
  return y;
}

}  // namespace
}  // namespace mp::packed

int mp_has_packed_layers(void) { return mp::packed::find_kernels() != nullptr; }

int mp_packed_layer_new(mp_tensor w, mp_tensor b, int64_t stride, int64_t padding, int64_t groups, int32_t free_rounding, mp_packed_layer **layer, char *err) {
  using namespace mp::packed;
  return mp::guard(err, [&] {
    const at::Tensor weight = mp::tensor(w), bias = b ? mp::tensor(b) : at::Tensor();
    *layer = nullptr;
    const bool linear = weight.dim() == 2, square = weight.dim() == 4 && weight.size(2) == weight.size(3);
    if (!mp::plain(weight) || weight.numel() == 0 || !(linear || square)) return;
    if (bias.defined() && !(mp::plain(bias) && bias.sizes() == weight.sizes().slice(0, 1))) return;
    constexpr int64_t kMaxStep = 1 << 10;  // of stride and padding, so that no size overflows
    const bool has_steps = stride >= 1 && stride <= kMaxStep && padding >= 0 && padding <= kMaxStep;
    if (!has_steps || groups < 1 || weight.size(0) % groups != 0) return;
    const Geometry g{weight.size(1) * groups, weight.size(0), linear ? 1 : weight.size(2), stride, padding, groups, 0, free_rounding != 0};
    if (!Convolution::supports(g, mp::gets_gradient(weight)) || (linear && !g.is_pointwise())) return;
    Layer made = c10::make_intrusive<mp_packed_layer>(g, weight.detach().contiguous(format_for(linear)), bias.defined() ? bias.detach().contiguous() : bias);
    if (mp::gets_gradient(weight)) made->weight = weight;
    if (mp::gets_gradient(bias)) made->bias = bias;
    *layer = made.release();
  });
}

void mp_packed_layer_free(mp_packed_layer *layer) { mp::packed::Layer::reclaim(layer).reset(); }

int mp_packed_layer_apply(mp_packed_layer *layer, mp_tensor x, mp_tensor residual, int32_t activation, mp_tensor *y, char *err) {
  using namespace mp::packed;
  return mp::guard(err, [&] {
    const at::Tensor input = mp::tensor(x), addend = residual ? mp::tensor(residual) : at::Tensor();
    *y = nullptr;
    if (!mp::plain(input) || !accepts(*layer, input.sizes())) return;
    if (addend.defined() && !(mp::plain(addend) && addend.sizes() == output_sizes(*layer, input.sizes()))) return;
    const at::MemoryFormat format = format_for(layer->is_linear());
    const at::Tensor dense_addend = addend.defined() ? addend.contiguous(format) : addend;
    *y = mp::handle(apply_layer(Layer::reclaim_copy(layer), input.contiguous(format), dense_addend, static_cast<Activation>(activation)));
  });
}

int mp_pool(mp_tensor x, mp_pooling pooling, mp_tensor *y, char *err) {
  using namespace mp::packed;
  return mp::guard(err, [&] {
    const at::Tensor &input = mp::tensor(x);
    *y = nullptr;
    if (!find_kernels() || !mp::plain_images(input) || input.suggest_memory_format() != kChannelsLast) return;
    const std::optional<Shape> s = find_pool_shape(pooling, input.sizes());
    if (s) *y = mp::handle(pooling.averages ? average_pool(input, *s, pooling.counts_padding != 0) : max_pool(input, *s));
  });
}

int mp_interleave_channels(mp_tensor a, mp_tensor b, mp_tensor *y, char *err) {
  using namespace mp::packed;
  return mp::guard(err, [&] {
    const at::Tensor &even = mp::tensor(a), &odd = mp::tensor(b);
    const bool has_kernel = find_kernels() && is_channel_slice(even) && is_channel_slice(odd) && even.sizes() == odd.sizes();
    *y = has_kernel ? mp::handle(interleave_channels(even, odd)) : nullptr;
  });
}

int mp_spatial_mean(mp_tensor x, mp_tensor *y, char *err) {
  return mp::guard(err, [&] {
    const bool has_kernel = mp_has_packed_layers() && mp::plain_images(mp::tensor(x));
    *y = has_kernel ? mp::handle(mp::packed::spatial_mean(mp::tensor(x))) : nullptr;
  });
}

int mp_channel_gate(mp_tensor x, mp_tensor gate, int32_t may_overwrite, mp_tensor *y, char *err) {
  return mp::guard(err, [&] {
    const at::Tensor &maps = mp::tensor(x), &factors = mp::tensor(gate);
    *y = nullptr;
    if (!mp_has_packed_layers() || !mp::plain_images(maps) || !mp::plain(factors)) return;
    if (factors.sizes() != at::IntArrayRef{maps.size(0), maps.size(1), 1, 1}) return;
    *y = mp::handle(mp::packed::channel_gate(maps, factors.contiguous(), may_overwrite != 0));
  });
}
