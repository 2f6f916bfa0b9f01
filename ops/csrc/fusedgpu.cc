// The fused GPU layers as autograd nodes. They are registered with libtorch's dispatcher, so Go calls them by name. A layer returns
// a list with its output, or an empty list if the kernels do not support its inputs.
//
// The nodes are written by hand, because mp::fork gives a node a second output after its forward pass.
#include "fusedgpu.h"

#include <ATen/ops/empty.h>
#include <torch/csrc/autograd/function.h>
#include <torch/csrc/autograd/functions/utils.h>
#include <torch/csrc/autograd/saved_variable.h>
#include <torch/library.h>

#include <limits>
#include <optional>
#include <vector>

#include "backwardnode.h"
#include "cuda.h"

namespace mp::fused {
namespace {

namespace ag = torch::autograd;

constexpr auto kChannelsLast = at::MemoryFormat::ChannelsLast;

std::optional<DType> dtype_of(const at::Tensor &x) {
  switch (x.scalar_type()) {
    case at::kFloat:
      return DType::float32;
    case at::kBFloat16:
      return DType::bfloat16;
    case at::kHalf:
      return DType::float16;
    default:
      return std::nullopt;
  }
}

// The dtype of x if the kernels can read it as an activation.
std::optional<DType> activation_dtype(const at::Tensor &x) {
  const bool is_images = x.is_cuda() && x.dim() == 4 && x.numel() > 0 && x.is_contiguous(kChannelsLast);
  return own_cuda && is_images && x.size(1) <= kMaxChannels ? dtype_of(x) : std::nullopt;
}

// Tensors that only a kernel's arguments point to may be freed right after the launch: the allocator reuses memory in stream order.
at::Tensor allocate_if(bool needed, at::IntArrayRef sizes, const at::TensorOptions &options) {
  return needed ? at::empty(sizes, options, sizes.size() == 4 ? kChannelsLast : at::MemoryFormat::Contiguous) : at::Tensor();
}

template <class T = void>
T *pointer(const at::Tensor &t) {
  return t.defined() ? static_cast<T *>(t.data_ptr()) : nullptr;
}

// A node whose output may have a second alias with a gradient of its own. The backward kernel adds the two gradients.
class ForkableNode : public ag::Node {
 protected:
  // dy_fork may be undefined.
  virtual ag::variable_list backward(const at::Tensor &dy, const at::Tensor &dy_fork) = 0;

 private:
  ag::variable_list apply(ag::variable_list &&gradients) final {
    TORCH_CHECK(!at::GradMode::is_enabled(), name(), " does not support double backward");
    std::erase_if(gradients, [](const at::Tensor &g) { return !g.defined(); });
    if (gradients.empty()) return ag::variable_list(num_outputs());
    return backward(aligned(gradients[0]), gradients.size() > 1 ? aligned(gradients[1]) : at::Tensor());
  }
};

template <class Node, class... Inputs>
std::shared_ptr<Node> make_node(const at::Tensor &output, const Inputs &...inputs) {
  std::shared_ptr<Node> node(new Node, ag::deleteNode);
  node->set_next_edges(ag::collect_next_edges(inputs...));
  ag::set_history(output, node);
  return node;
}

// Returns an alias of y for a second consumer, or y itself if no fused layer can add the consumers' gradients.
at::Tensor fork(const at::Tensor &y) {
  const auto node = std::dynamic_pointer_cast<ForkableNode>(y.grad_fn());
  if (!node || node->num_inputs() > 1 || !at::GradMode::is_enabled()) return y;
  at::Tensor alias = y.tensor_data();  // shares the version counter
  ag::set_history(alias, node);
  return alias;
}

struct NormNode final : ForkableNode {
  enum Input { kX, kWeight, kBiasInput, kResidual };

  Tiling tiling{};
  bool training = false;
  Activation recomputed = Activation::none;
  ag::SavedVariable x, mask, constants;

  std::string name() const override { return "fused batch norm"; }

  void release_variables() override {
    for (ag::SavedVariable *saved : {&x, &mask, &constants}) saved->reset_data();
  }

  ag::variable_list backward(const at::Tensor &dy, const at::Tensor &dy_fork) override {
    const at::Tensor saved_constants = constants.unpack(), input = aligned(x.unpack());
    const bool needs_dx = task_should_compute_output(kX), needs_means = training && needs_dx;
    const bool needs_dweight = task_should_compute_output(kWeight), needs_dbias = task_should_compute_output(kBiasInput);
    const bool needs_sums = needs_means || needs_dweight || needs_dbias;
    const auto floats = saved_constants.options();
    const int64_t c = tiling.channels;
    const at::Tensor partial = allocate_if(needs_sums, {tiling.chunks, 2, c}, floats), means = allocate_if(needs_means, {2, c}, floats);
    const at::Tensor dweight = allocate_if(needs_sums, {c}, floats), dbias = allocate_if(needs_sums, {c}, floats);
    const at::Tensor dx = allocate_if(needs_dx, dy.sizes(), dy.options());
    const at::Tensor dresidual = allocate_if(task_should_compute_output(kResidual), dy.sizes(), dy.options());
    const NormBackward args = {
        .tiling = tiling,
        .x = pointer(input),
        .dy = pointer(dy),
        .dy_fork = pointer(dy_fork),
        .mask = pointer<uint8_t>(mask.unpack()),
        .recomputed = recomputed,
        .constants = pointer<float>(saved_constants),
        .partial = pointer<float>(partial),
        .dweight = pointer<float>(dweight),
        .dbias = pointer<float>(dbias),
        .means = pointer<float>(means),
        .dx = pointer(dx),
        .dresidual = pointer(dresidual),
    };
    launch<decltype(mp_cuda_norm_backward)>("mp_cuda_norm_backward", dy, &args);
    return {dx, needs_dweight ? dweight : at::Tensor(), needs_dbias ? dbias : at::Tensor(), dresidual};
  }
};

bool is_per_channel(const at::Tensor &t, const at::Tensor &x) {
  return t.device() == x.device() && t.scalar_type() == at::kFloat && t.dim() == 1 && t.size(0) == x.size(1) && t.is_contiguous();
}

// Batch norm of x [N C H W], then the residual's addition and an Activation. A residual requires ReLU. The second result is the
// constants, which a later call in evaluation mode may pass as known_constants.
std::vector<at::Tensor> batch_norm(const at::Tensor &x, const at::Tensor &weight, const at::Tensor &bias, const at::Tensor &running_mean,
                                   const at::Tensor &running_var, const std::optional<at::Tensor> &optional_residual, bool training, double momentum,
                                   double eps, int64_t activation_code, const std::optional<at::Tensor> &known_constants) {
  const auto activation = static_cast<Activation>(activation_code);
  const bool relu = activation == Activation::relu;
  const std::optional<DType> dtype = activation_dtype(x);
  if (!dtype) return {};
  const at::Tensor residual = optional_residual.value_or(at::Tensor());
  const int64_t c = x.size(1), rows = x.numel() / c;
  const bool has_parameters = is_per_channel(weight, x) && is_per_channel(bias, x) && is_per_channel(running_mean, x) && is_per_channel(running_var, x);
  const bool residual_fits = !residual.defined() || (relu && activation_dtype(residual) == dtype && residual.device() == x.device() && residual.sizes() == x.sizes());
  if (!has_parameters || !residual_fits || (training && rows == 1)) return {};

  const Tiling tiling = make_tiling(*dtype, rows, c, kSumSpread);
  const bool needs_backward = ag::compute_requires_grad(x, weight, bias, residual);
  const at::Tensor input = aligned(x), shortcut = aligned(residual), y = allocate_if(true, x.sizes(), x.options());
  const at::Tensor partial = allocate_if(training, {tiling.chunks, 2, c}, weight.options());
  const at::Tensor constants = known_constants ? *known_constants : allocate_if(true, {kConstants, c}, weight.options());
  const at::Tensor mask = allocate_if(needs_backward && residual.defined(), {rows, tiling.vectors}, x.options().dtype(at::kByte));
  const NormForward args = {
      .tiling = tiling,
      .x = pointer(input),
      .residual = pointer(shortcut),
      .weight = pointer<float>(weight),
      .bias = pointer<float>(bias),
      .running_mean = pointer<float>(running_mean),
      .running_var = pointer<float>(running_var),
      .momentum = static_cast<float>(momentum),
      .eps = static_cast<float>(eps),
      .activation = activation,
      .partial = pointer<float>(partial),
      .constants = pointer<float>(constants),
      .has_constants = known_constants.has_value(),
      .y = pointer(y),
      .mask = pointer<uint8_t>(mask),
  };
  launch<decltype(mp_cuda_norm_forward)>("mp_cuda_norm_forward", x, &args);
  if (needs_backward) {
    const auto node = make_node<NormNode>(y, x, weight, bias, residual);
    node->tiling = tiling;
    node->training = training;
    node->recomputed = residual.defined() ? Activation::none : activation;
    node->x = ag::SavedVariable(x, /*is_output=*/false);
    node->mask = ag::SavedVariable(mask, /*is_output=*/false);
    node->constants = ag::SavedVariable(constants, /*is_output=*/false);
  }
  return {y, constants};
}

// x scale + residual for a scale of C elements. x is [N C H W] if is_images, and otherwise [... C].
std::vector<at::Tensor> layer_scale(const at::Tensor &x, const at::Tensor &scale, const at::Tensor &residual, bool is_images) {
  const auto format = is_images ? kChannelsLast : at::MemoryFormat::Contiguous;
  const std::optional<DType> dtype = dtype_of(x);
  const int64_t c = scale.numel();
  const bool is_matrix = x.is_cuda() && x.dim() > 0 && x.numel() > 0 && x.is_contiguous(format) && x.size(is_images ? 1 : -1) == c;
  const bool scale_fits = scale.device() == x.device() && scale.scalar_type() == at::kFloat && scale.is_contiguous() && c <= kMaxChannels;
  const bool residual_fits = residual.device() == x.device() && residual.scalar_type() == x.scalar_type() && residual.sizes() == x.sizes();
  if (!own_cuda || !dtype || !is_matrix || !scale_fits || !residual_fits) return {};

  const at::Tensor input = aligned(x, format), shortcut = aligned(residual, format), y = at::empty(x.sizes(), x.options(), format);
  const Tiling tiling = make_tiling(*dtype, x.numel() / c, c, kSumSpread);
  const ScaleForward forward = {.tiling = tiling, .x = pointer(input), .residual = pointer(shortcut), .scale = pointer<float>(scale), .y = pointer(y)};
  launch<decltype(mp_cuda_scale_forward)>("mp_cuda_scale_forward", x, &forward);
  const BackwardNode::Operation operation = {"fused layer scale", format, {x, scale, residual}, {gets_gradient(scale) ? x : at::Tensor(), scale}};
  BackwardNode::attach(y, operation, [tiling, format](BackwardNode &node, const at::Tensor &gradient) -> BackwardNode::Tensors {
    const bool needs_dscale = node.needs_gradient(1);
    const at::Tensor dy = aligned(gradient, format), saved_x = needs_dscale ? aligned(node.saved(0), format) : at::Tensor(), saved_scale = node.saved(1);
    const at::Tensor dx = node.needs_gradient(0) ? at::empty(dy.sizes(), dy.options(), format) : at::Tensor();
    const at::Tensor partial = allocate_if(needs_dscale, {tiling.chunks, 2, tiling.channels}, saved_scale.options());
    const at::Tensor dscale = allocate_if(needs_dscale, saved_scale.sizes(), saved_scale.options());
    const ScaleBackward backward = {
        .tiling = tiling,
        .dy = pointer(dy),
        .scale = pointer<float>(saved_scale),
        .dx = pointer(dx),
        .x = pointer(saved_x),
        .partial = pointer<float>(partial),
        .dscale = pointer<float>(dscale),
    };
    launch<decltype(mp_cuda_scale_backward)>("mp_cuda_scale_backward", dy, &backward);
    return {dx, dscale, node.needs_gradient(2) ? dy : at::Tensor()};
  });
  return {y};
}

struct MaxPoolNode final : ForkableNode {
  Pooling shape{};
  ag::SavedVariable indices;

  std::string name() const override { return "fused max pool"; }

  void release_variables() override { indices.reset_data(); }

  ag::variable_list backward(const at::Tensor &dy, const at::Tensor &dy_fork) override {
    const at::Tensor dx = allocate_if(true, {shape.images, shape.channels, shape.height, shape.width}, dy.options());
    launch<decltype(mp_cuda_max_pool_backward)>("mp_cuda_max_pool_backward", dy, &shape, pointer(dy), pointer(dy_fork), pointer<uint8_t>(indices.unpack()),
                                                pointer(dx));
    return {dx};
  }
};

// Max pooling of x [N C H W] with a square window. Invalid arguments count as unsupported, so that libtorch reports them.
std::vector<at::Tensor> max_pool(const at::Tensor &x, int64_t window, int64_t stride, int64_t padding) {
  const std::optional<DType> dtype = activation_dtype(x);
  if (!dtype) return {};
  constexpr int64_t kMaxIndex = std::numeric_limits<int>::max() / 2;  // within a row, and of rows
  const int64_t n = x.size(0), c = x.size(1), h = x.size(2), w = x.size(3);
  const bool is_window_valid = window >= 1 && window <= kMaxWindow && stride >= 1 && padding >= 0 && padding <= window / 2;
  const bool fits_in_int = n * (h + 1) <= kMaxIndex && (w + 1) * c <= kMaxIndex && stride <= kMaxIndex;
  if (!is_window_valid || !fits_in_int || std::min(h, w) + 2 * padding < window) return {};

  const auto narrow = [](int64_t v) { return static_cast<int>(v); };
  const auto pooled = [&](int64_t size) { return narrow((size + 2 * padding - window) / stride + 1); };
  const Pooling shape = {*dtype, narrow(n), narrow(c), narrow(h), narrow(w), pooled(h), pooled(w), narrow(window), narrow(stride), narrow(padding)};
  const bool needs_backward = ag::compute_requires_grad(x);
  const at::Tensor input = aligned(x), y = allocate_if(true, {n, c, shape.out_height, shape.out_width}, x.options());
  const at::Tensor indices = allocate_if(needs_backward, y.sizes(), x.options().dtype(at::kByte));
  launch<decltype(mp_cuda_max_pool_forward)>("mp_cuda_max_pool_forward", x, &shape, pointer(input), pointer(y), pointer<uint8_t>(indices));
  if (needs_backward) {
    const auto node = make_node<MaxPoolNode>(y, x);
    node->shape = shape;
    node->indices = ag::SavedVariable(indices, /*is_output=*/false);
  }
  return {y};
}

}  // namespace
}  // namespace mp::fused

// NOLINTNEXTLINE(bugprone-throwing-static-initialization): libtorch registers operations while the library loads
TORCH_LIBRARY_FRAGMENT(mp, library) {
  library.def(
      "fused_batch_norm(Tensor x, Tensor weight, Tensor bias, Tensor running_mean, Tensor running_var, Tensor? residual, bool training, "
      "float momentum, float eps, int activation, Tensor? known_constants) -> Tensor[]",
      &mp::fused::batch_norm);
  library.def("fused_layer_scale(Tensor x, Tensor scale, Tensor residual, bool is_images) -> Tensor[]", &mp::fused::layer_scale);
  library.def("fused_max_pool(Tensor x, int window, int stride, int padding) -> Tensor[]", &mp::fused::max_pool);
  library.def("fork(Tensor y) -> Tensor", &mp::fused::fork);
}
