// The packed layers as autograd functions: which arguments they accept, and what they save for the backward pass.
#include "layers.h"

#include <ATen/Parallel.h>
#include <ATen/TensorOperators.h>
#include <ATen/ops/empty.h>
#include <ATen/ops/empty_like.h>
#include <ATen/record_function.h>
#include <torch/csrc/autograd/custom_function.h>

#include "../cpu.h"
#include "../guard.h"
#include "convolution.h"

struct mp_packed_layer : torch::CustomClassHolder {
  mp_packed_layer(const mp::packed::Geometry &g, at::Tensor dense_weight, const at::Tensor &dense_bias)
      : geometry(g),
        dense_weight(std::move(dense_weight)),
        convolution(g, this->dense_weight.const_data_ptr<float>(), dense_bias.defined() ? dense_bias.const_data_ptr<float>() : nullptr) {}

  bool is_linear() const { return dense_weight.dim() == 2; }

  mp::packed::Geometry geometry;
  at::Tensor dense_weight;  // detached, in the layout that the convolution reads
  mp::packed::Convolution convolution;
  std::optional<at::Tensor> weight, bias;  // only those that get a gradient
};

namespace mp::packed {
namespace {

using torch::autograd::AutogradContext, torch::autograd::variable_list;
using Layer = c10::intrusive_ptr<mp_packed_layer>;

constexpr int64_t kElementsPerThread = 16 << 10;

// The format in which channels are the last dimension in memory.
at::MemoryFormat format_for(bool linear) { return linear ? at::MemoryFormat::Contiguous : at::MemoryFormat::ChannelsLast; }

const float *floats(const at::Tensor &t) { return t.defined() ? t.const_data_ptr<float>() : nullptr; }

// A linear layer sees its rows as the pixels of one image.
Shape shape_of(const mp_packed_layer &layer, at::IntArrayRef x) {
  if (layer.is_linear()) return layer.convolution.shape_for(1, c10::multiply_integers(x) / x.back(), 1);
  return layer.convolution.shape_for(x[0], x[2], x[3]);
}

std::vector<int64_t> output_sizes(const mp_packed_layer &layer, at::IntArrayRef x) {
  const Shape s = shape_of(layer, x);
  if (!layer.is_linear()) return {s.images, s.out, s.out_height, s.out_width};
  auto sizes = x.vec();
  sizes.back() = s.out;
  return sizes;
}

void refuse_double_backward() { TORCH_CHECK(!at::GradMode::is_enabled(), "packed layers do not support double backward"); }

// It saves the activation's derivative, and x only for the weight gradient.
struct ApplyLayer : torch::autograd::Function<ApplyLayer> {
  struct Options {
    Layer layer;
    Activation activation;
    bool has_backward;
  };

  static at::Tensor forward(AutogradContext *ctx, const at::Tensor &x, const std::optional<at::Tensor> &residual,
                            const std::optional<at::Tensor> &weight, const std::optional<at::Tensor> & /*bias*/, const Options &options) {
    mp_packed_layer &layer = *options.layer;
    RECORD_FUNCTION(layer.geometry.is_depthwise() ? "mp::packed_depthwise" : "mp::packed_layer", c10::ArrayRef<const c10::IValue>{});
    const Shape s = shape_of(layer, x.sizes());
    at::Tensor y = at::empty(output_sizes(layer, x.sizes()), x.options(), format_for(layer.is_linear())), slopes;
    if (options.has_backward && options.activation != Activation::none) {
      const int64_t row_bytes = has_binary_slope(options.activation) ? pad_to_panel(s.out) / 8 : s.out * 4;
      slopes = at::empty({s.out_pixels(), row_bytes}, at::kByte);
    }
    const Output out{y.data_ptr<float>(), s.out, residual ? floats(*residual) : nullptr, options.activation, slopes.defined() ? slopes.data_ptr() : nullptr};
    layer.convolution.forward(s, floats(x), out);
    if (!options.has_backward) return y;
    if (weight) layer.convolution.free_packed();  // trained weights serve one pass, and the graph would keep the copy
    ctx->save_for_backward({weight ? x : at::Tensor(), slopes});
    ctx->saved_data["layer"] = c10::IValue::make_capsule(options.layer);
    ctx->saved_data["sizes"] = x.sizes().vec();
    ctx->saved_data["activation"] = static_cast<int64_t>(options.activation);
    ctx->saved_data["residual"] = residual.has_value();
    return y;
  }

  static variable_list backward(AutogradContext *ctx, variable_list dys) {
    refuse_double_backward();
    const Layer layer = c10::static_intrusive_pointer_cast<mp_packed_layer>(ctx->saved_data["layer"].toCapsule());
    RECORD_FUNCTION(layer->geometry.is_depthwise() ? "mp::packed_depthwise_backward" : "mp::packed_layer_backward", c10::ArrayRef<const c10::IValue>{});
    const auto saved = ctx->get_saved_variables();
    const auto sizes = ctx->saved_data["sizes"].toIntVector();
    const at::MemoryFormat format = format_for(layer->is_linear());
    const Shape s = shape_of(*layer, sizes);
    at::Tensor g = dys[0].contiguous(format);  // the gradient before the activation
    if (saved[1].defined()) {
      const at::Tensor dy = std::exchange(g, at::empty(g.sizes(), g.options(), format));
      const Output of{nullptr, s.out, nullptr, static_cast<Activation>(ctx->saved_data["activation"].toInt()), saved[1].data_ptr()};
      at::parallel_for(0, s.out_pixels(), at::divup(kElementsPerThread, s.out),
                       [&](int64_t first, int64_t last) { find_kernels()->apply_slopes(of, floats(dy), {first, last}, g.data_ptr<float>()); });
    }
    // needs_input_grad counts only the tensors that were passed.
    size_t input = 0;
    const auto next_is_needed = [&](bool passed) { return passed && ctx->needs_input_grad(input++); };
    at::Tensor dx, dresidual, dweight, dbias;
    if (next_is_needed(true)) {
      dx = at::empty(sizes, g.options(), format);
      layer->convolution.input_gradient(s, floats(g), dx.data_ptr<float>());
      if (layer->weight) layer->convolution.free_packed();
    }
    if (next_is_needed(ctx->saved_data["residual"].toBool())) dresidual = g;
    if (next_is_needed(layer->weight.has_value())) {
      dweight = at::empty(layer->dense_weight.sizes(), g.options(), format);
      layer->convolution.weight_gradient(s, floats(saved[0]), floats(g), dweight.data_ptr<float>());
    }
    if (next_is_needed(layer->bias.has_value())) {
      dbias = at::empty({s.out}, g.options());
      sum_all_rows(floats(g), s.out_pixels(), s.out, dbias.data_ptr<float>());
    }
    return {dx, dresidual, dweight, dbias, {}};
  }
};

// Calls f(offset in the maps, offset in a tensor [N C 1 1], pixels, channels) for each image of x [N C H W].
template <class F>
void for_each_image(const at::Tensor &x, const F &f) {
  const int64_t channels = x.size(1), pixels = x.size(2) * x.size(3);
  at::parallel_for(0, x.size(0), at::divup(kElementsPerThread, pixels * channels), [&](int64_t first, int64_t last) {
    for (int64_t i = first; i < last; i++) f(i * pixels * channels, i * channels, pixels, channels);
  });
}

// Returns the sum [N C 1 1] over the pixels of a, or of a * b if b is defined.
at::Tensor sum_pixels(const at::Tensor &a, const at::Tensor &b) {
  at::Tensor sums = at::empty({a.size(0), a.size(1), 1, 1}, a.options(), at::MemoryFormat::ChannelsLast);
  for_each_image(a, [&](int64_t maps, int64_t image, int64_t pixels, int64_t channels) {
    find_kernels()->sum_rows(floats(a) + maps, b.defined() ? floats(b) + maps : nullptr, pixels, channels, sums.data_ptr<float>() + image);
  });
  return sums;
}

at::Tensor scale_channels(const at::Tensor &x, const at::Tensor &gate) {
  at::Tensor y = at::empty(x.sizes(), x.options(), at::MemoryFormat::ChannelsLast);
  for_each_image(x, [&](int64_t maps, int64_t image, int64_t pixels, int64_t channels) {
    find_kernels()->scale_rows(floats(x) + maps, floats(gate) + image, pixels, channels, y.data_ptr<float>() + maps);
  });
  return y;
}

// Its gradient is a broadcast view, where libtorch's is a full tensor in the other memory format.
struct SpatialMean : torch::autograd::Function<SpatialMean> {
  static at::Tensor forward(AutogradContext *ctx, const at::Tensor &x) {
    RECORD_FUNCTION("mp::spatial_mean", c10::ArrayRef<const c10::IValue>{});
    ctx->saved_data["sizes"] = x.sizes().vec();
    return sum_pixels(x, {}).div_(x.size(2) * x.size(3));
  }

  static variable_list backward(AutogradContext *ctx, variable_list dys) {
    const auto sizes = ctx->saved_data["sizes"].toIntVector();
    return {(dys[0] / (sizes[2] * sizes[3])).expand(sizes)};
  }
};

struct ChannelGate : torch::autograd::Function<ChannelGate> {
  static at::Tensor forward(AutogradContext *ctx, const at::Tensor &x, const at::Tensor &gate) {
    RECORD_FUNCTION("mp::channel_gate", c10::ArrayRef<const c10::IValue>{});
    ctx->save_for_backward({x, gate});
    return scale_channels(x, gate);
  }

  static variable_list backward(AutogradContext *ctx, variable_list dys) {
    refuse_double_backward();
    RECORD_FUNCTION("mp::channel_gate_backward", c10::ArrayRef<const c10::IValue>{});
    const auto saved = ctx->get_saved_variables();
    const at::Tensor dy = dys[0].contiguous(at::MemoryFormat::ChannelsLast);
    return {ctx->needs_input_grad(0) ? scale_channels(dy, saved[1]) : at::Tensor(), ctx->needs_input_grad(1) ? sum_pixels(dy, saved[0]) : at::Tensor()};
  }
};

bool accepts(const mp_packed_layer &layer, const at::Tensor &x) {
  const Geometry &g = layer.geometry;
  if (!plain(x) || x.numel() == 0) return false;
  if (layer.is_linear()) return x.dim() > 0 && x.size(-1) == g.in;
  return x.dim() == 4 && x.size(1) == g.in && std::min(x.size(2), x.size(3)) + 2 * g.padding >= g.kernel;
}

bool gets_gradient(const at::Tensor &t) { return t.defined() && t.requires_grad() && at::GradMode::is_enabled(); }

}  // namespace
}  // namespace mp::packed

int mp_has_packed_layers(void) { return mp::packed::find_kernels() != nullptr; }

int mp_packed_layer_new(mp_tensor w, mp_tensor b, int64_t stride, int64_t padding, int64_t groups, mp_packed_layer **layer, char *err) {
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
    const Geometry g{weight.size(1) * groups, weight.size(0), linear ? 1 : weight.size(2), stride, padding, groups};
    if (!Convolution::supports(g, gets_gradient(weight)) || (linear && !g.is_pointwise())) return;
    Layer made = c10::make_intrusive<mp_packed_layer>(g, weight.detach().contiguous(format_for(linear)), bias.defined() ? bias.detach().contiguous() : bias);
    if (gets_gradient(weight)) made->weight = weight;
    if (gets_gradient(bias)) made->bias = bias;
    *layer = made.release();
  });
}

void mp_packed_layer_free(mp_packed_layer *layer) { mp::packed::Layer::reclaim(layer).reset(); }

int mp_packed_layer_apply(mp_packed_layer *layer, mp_tensor x, mp_tensor residual, int32_t activation, mp_tensor *y, char *err) {
  using namespace mp::packed;
  return mp::guard(err, [&] {
    const at::Tensor input = mp::tensor(x), addend = residual ? mp::tensor(residual) : at::Tensor();
    *y = nullptr;
    if (!accepts(*layer, input)) return;
    if (addend.defined() && !(mp::plain(addend) && addend.sizes() == output_sizes(*layer, input.sizes()))) return;
    const at::MemoryFormat format = format_for(layer->is_linear());
    const bool has_backward = gets_gradient(input) || gets_gradient(addend) || layer->weight || layer->bias;
    const ApplyLayer::Options options{Layer::reclaim_copy(layer), static_cast<Activation>(activation), has_backward};
    const auto dense_addend = addend.defined() ? std::optional(addend.contiguous(format)) : std::nullopt;
    *y = mp::handle(ApplyLayer::apply(input.contiguous(format), dense_addend, layer->weight, layer->bias, options));
  });
}

int mp_spatial_mean(mp_tensor x, mp_tensor *y, char *err) {
  return mp::guard(err, [&] {
    const bool has_kernel = mp_has_packed_layers() && mp::plain_images(mp::tensor(x));
    *y = has_kernel ? mp::handle(mp::packed::SpatialMean::apply(mp::tensor(x))) : nullptr;
  });
}

int mp_channel_gate(mp_tensor x, mp_tensor gate, mp_tensor *y, char *err) {
  return mp::guard(err, [&] {
    const at::Tensor &maps = mp::tensor(x), &factors = mp::tensor(gate);
    *y = nullptr;
    if (!mp_has_packed_layers() || !mp::plain_images(maps) || !mp::plain(factors)) return;
    if (factors.sizes() != at::IntArrayRef{maps.size(0), maps.size(1), 1, 1}) return;
    *y = mp::handle(mp::packed::ChannelGate::apply(maps, factors.contiguous()));
  });
}
