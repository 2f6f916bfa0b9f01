// Operations on the autograd graph. They are registered with libtorch's dispatcher, so Go calls them by name, like ATen's.
#include <ATen/TensorOperators.h>
#include <torch/csrc/autograd/autograd.h>
#include <torch/csrc/autograd/custom_function.h>
#include <torch/library.h>

namespace mp::autograd {
namespace {

using torch::autograd::AutogradContext;
using torch::autograd::variable_list;

// Hides a tensor from Function::apply, so that it gets a gradient only in a double backward pass.
struct Slope {
  at::Tensor tensor;  // undefined: 1
};

struct WithGradient : torch::autograd::Function<WithGradient> {
  static at::Tensor forward(AutogradContext *ctx, const at::Tensor &y, const at::Tensor &, const Slope &slope) {
    ctx->save_for_backward({slope.tensor});
    return y.detach();
  }

  // The engine sums the gradient of x over the dimensions in which x was broadcast.
  static variable_list backward(AutogradContext *ctx, variable_list dys) {
    const at::Tensor slope = ctx->get_saved_variables()[0], &dy = dys[0];
    return {dy, slope.defined() && ctx->needs_input_grad(1) ? dy * slope : dy, {}};
  }
};

// Returns y. The backward pass also sends the result's gradient, times slope, to x.
at::Tensor with_gradient(const at::Tensor &y, const at::Tensor &x, const std::optional<at::Tensor> &slope) {
  return WithGradient::apply(y, x, Slope{slope.value_or(at::Tensor())});
}

struct WithLayout : torch::autograd::Function<WithLayout> {
  static at::Tensor forward(AutogradContext *ctx, const at::Tensor &x, bool channels_last) {
    ctx->saved_data["channels_last"] = x.suggest_memory_format() == at::MemoryFormat::ChannelsLast;
    const auto format = channels_last ? at::MemoryFormat::ChannelsLast : at::MemoryFormat::Contiguous;
    // With dimensions of size 1, a tensor is dense in both formats, and only its strides tell libtorch which kernel to choose.
    const bool has_format = x.is_contiguous(format) && x.suggest_memory_format() == format;
    return has_format ? x.detach() : x.clone(format);
  }

  static variable_list backward(AutogradContext *ctx, variable_list dys) { return {apply(dys[0], ctx->saved_data["channels_last"].toBool()), {}}; }
};

// Returns x, dense in the given memory format. Its gradient is made dense in the format of x, and likewise for higher derivatives.
at::Tensor with_layout(const at::Tensor &x, bool channels_last) { return WithLayout::apply(x, channels_last); }

struct WithEvidentLayout : torch::autograd::Function<WithEvidentLayout> {
  static at::Tensor forward(AutogradContext *ctx, const at::Tensor &y, bool is_contiguous) {
    ctx->saved_data["is_contiguous"] = is_contiguous;
    return y.detach();
  }

  static variable_list backward(AutogradContext *ctx, variable_list dys) {
    const at::Tensor &dy = dys[0];
    const bool is_dense = dy.is_contiguous() || dy.is_contiguous(at::MemoryFormat::ChannelsLast);
    const bool seems_contiguous = dy.suggest_memory_format() == at::MemoryFormat::Contiguous;
    const bool has_other_layout = dy.is_contiguous() != ctx->saved_data["is_contiguous"].toBool();
    return {is_dense && seems_contiguous && has_other_layout ? dy.clone(at::MemoryFormat::ChannelsLast) : dy, {}};
  }
};

// Returns y [N C H W], the result of a layer on x, from whose strides libtorch infers the contiguous format. If it would infer that for the
// gradient too, although only one of the two is contiguous, the gradient becomes channels last.
at::Tensor with_evident_layout(const at::Tensor &y, const at::Tensor &x) {
  const bool is_dense = x.is_contiguous() || x.is_contiguous(at::MemoryFormat::ChannelsLast);
  return is_dense ? WithEvidentLayout::apply(y, x.is_contiguous()) : y;
}

// torch.autograd.grad with retain_graph. An input that the loss does not depend on gets zeros.
std::vector<at::Tensor> retained_grad(const at::Tensor &loss, at::TensorList inputs, bool create_graph) {
  TORCH_CHECK(loss.numel() == 1, "the loss has ", loss.numel(), " elements, expected a scalar");
  variable_list grads(inputs.size());
  if (loss.requires_grad()) grads = torch::autograd::grad({loss}, inputs.vec(), {}, /*retain_graph=*/true, create_graph, /*allow_unused=*/true);
  for (size_t i = 0; i < grads.size(); i++) {
    // A symbolic zero, such as the second derivative of abs, has no memory for a kernel or the host to read.
    if (!grads[i].defined() || grads[i]._is_zerotensor()) grads[i] = at::zeros_like(inputs[i]);
  }
  return grads;
}

}  // namespace
}  // namespace mp::autograd

TORCH_LIBRARY(mp, library) {
  library.def("with_gradient(Tensor y, Tensor x, Tensor? slope=None) -> Tensor", &mp::autograd::with_gradient);
  library.def("with_layout(Tensor x, bool channels_last) -> Tensor", &mp::autograd::with_layout);
  library.def("with_evident_layout(Tensor y, Tensor x) -> Tensor", &mp::autograd::with_evident_layout);
  library.def("retained_grad(Tensor loss, Tensor[] inputs, bool create_graph) -> Tensor[]", &mp::autograd::retained_grad);
}
