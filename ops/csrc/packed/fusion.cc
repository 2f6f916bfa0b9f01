// Several packed layers with frozen weights as one operation: in sequence, or side by side before a concatenation.
#include "../guard.h"
#include "arguments.h"
#include "bands.h"

namespace mp::packed {
namespace {

// An mp_packed_stage for an input of known size.
struct SizedStage {
  Layer layer;  // null for max pooling
  Activation activation;
  Shape shape;
};

bool is_frozen(const mp_packed_layer &layer) { return !layer.weight.defined() && !layer.bias.defined(); }

// Returns no stages if there are no kernels for them. sizes are those of the input, and become those of the result.
std::vector<SizedStage> size_stages(std::span<const mp_packed_stage> stages, std::vector<int64_t> &sizes) {
  std::vector<SizedStage> sized;
  if (!stages[0].layer) return {};
  const bool is_linear = stages[0].layer->is_linear();
  for (const auto &[layer, activation, pooling] : stages) {
    if (!layer) {
      const std::optional<Shape> s = is_linear || pooling.averages ? std::nullopt : find_pool_shape(pooling, sizes);
      if (!s) return {};
      sized.push_back({{}, Activation::none, *s});
      sizes = {s->images, s->out, s->out_height, s->out_width};
      continue;
    }
    const bool may_follow = sized.empty() || (layer->is_linear() == is_linear && layer->geometry.has_gradient_by_rows());
    if (!may_follow || !is_frozen(*layer) || !accepts(*layer, sizes)) return {};
    sized.push_back({Layer::reclaim_copy(layer), static_cast<Activation>(activation), shape_of(*layer, sizes)});
    sizes = output_sizes(*layer, sizes);
  }
  return sized;
}

Shape make_elementwise_shape(int64_t images, int64_t height, int64_t width, int64_t channels) {
  return {images, height, width, channels, height, width, channels, 1, 1, 0};
}

// Multiplies the input of a layer with gate [N C].
Pass prepare_gate(const Shape &s, const float *gate) {
  return {make_elementwise_shape(s.images, s.height, s.width, s.in), false, [=](const float *x, Range rows, float *y) {
            for (int64_t row = rows.first; row < rows.last; row++) {
              const int64_t at = row * s.width * s.in;
              find_kernels()->scale_rows(x + at, gate + row / s.height * s.in, s.width, s.in, y + at);
            }
          }};
}

// Returns the backward pass of a stage's activation, or null if it has none.
RowFunction prepare_slopes(const SizedStage &stage, uint8_t *slopes) {
  if (stage.activation == Activation::none) return nullptr;
  const Output of{nullptr, stage.shape.out, nullptr, stage.activation, slopes};
  return [of, width = stage.shape.out_width](const float *dy, Range rows, float *g) {
    find_kernels()->apply_slopes(of, dy, {rows.first * width, rows.last * width}, g);
  };
}

// The node has saved each stage's slopes or taps.
struct PipelineBackward {
  enum Input { kX, kResidual };

  std::vector<SizedStage> stages;
  std::vector<int64_t> input_sizes;

  // Returns the backward pass of stage i and of the activation before it.
  Pass prepare_pass(BackwardNode &node, size_t i, bool is_cached) const {
    Shape s = stages[i].shape;
    s.is_cached = is_cached;
    const RowFunction layer = stages[i].layer ? stages[i].layer->convolution.prepare_input_gradient(s) : nullptr;
    const RowFunction slopes = i > 0 ? prepare_slopes(stages[i - 1], bytes(node.saved(i - 1))) : nullptr;
    return {s, true, [=, taps = bytes(node.saved(i))](const float *dy, Range rows, float *dx) {
              layer ? layer(dy, rows, dx) : find_kernels()->max_pool_gradient(s, dy, taps, rows, dx);
              if (slopes) slopes(dx, rows, dx);
            }};
  }

  Tensors operator()(BackwardNode &node, const at::Tensor &dy) const {
    const SizedStage &first = stages.front(), &last = stages.back();
    const at::MemoryFormat format = format_for(first.layer->is_linear());
    std::vector<Pass> passes;
    if (const RowFunction slopes = prepare_slopes(last, bytes(node.saved(stages.size() - 1)))) {
      passes.push_back({make_elementwise_shape(last.shape.images, last.shape.out_height, last.shape.out_width, last.shape.out), true, slopes});
    }
    const bool stores_gradient = !passes.empty() && node.needs_gradient(kResidual);
    const at::Tensor g = stores_gradient ? reuse_or_allocate(dy, format) : dy;
    if (stores_gradient) run_in_bands(std::exchange(passes, {}), floats(dy), g.data_ptr<float>());
    if (!node.needs_gradient(kX)) return {at::Tensor(), g};
    for (size_t i = stages.size() - 1; i > 0; i--) passes.push_back(prepare_pass(node, i, !passes.empty()));
    const at::Tensor dx = at::empty(input_sizes, g.options(), format);
    if (first.layer->geometry.has_gradient_by_rows()) {
      passes.push_back(prepare_pass(node, 0, true));
      run_in_bands(passes, floats(g), dx.data_ptr<float>());
    } else {
      const Buffer after_first(first.shape.out_pixels() * first.shape.out);
      run_in_bands(passes, floats(g), after_first.data());
      first.layer->convolution.input_gradient(first.shape, after_first.data(), dx.data_ptr<float>());
    }
    return {dx, node.needs_gradient(kResidual) ? g : at::Tensor()};
  }
};

// gate and residual may be undefined.
struct PipelineInputs {
  at::Tensor x, gate, residual;

  bool needs_gradient() const { return gets_gradient(x) || gets_gradient(gate) || gets_gradient(residual); }
};

at::Tensor apply_pipeline(const std::vector<SizedStage> &stages, const PipelineInputs &in, at::IntArrayRef result_sizes) {
  RECORD_FUNCTION("mp::packed_pipeline", c10::ArrayRef<const c10::IValue>{});
  const mp_packed_layer &first = *stages[0].layer;
  const at::MemoryFormat format = format_for(first.is_linear());
  const bool reads_slice = !first.is_linear() && first.geometry.is_pointwise() && !in.gate.defined() && is_channel_slice(in.x);
  const at::Tensor x = reads_slice ? in.x : in.x.contiguous(format), residual = in.residual.defined() ? in.residual.contiguous(format) : in.residual;
  std::vector<Pass> passes;
  if (in.gate.defined()) passes.push_back(prepare_gate(stages[0].shape, floats(in.gate)));
  Tensors saved(stages.size());
  for (size_t i = 0; i < stages.size(); i++) {
    const SizedStage &stage = stages[i];
    Shape s = stage.shape;
    s.is_cached = !passes.empty();
    if (in.needs_gradient()) saved[i] = stage.layer ? allocate_slopes(s, stage.activation) : allocate_taps(s);
    uint8_t *const state = bytes(saved[i]);
    if (stage.layer) {
      const Output out{nullptr, s.out, i + 1 == stages.size() ? floats(residual) : nullptr, stage.activation, state};
      passes.push_back({s, false, stage.layer->convolution.prepare_forward(s, reads_slice && i == 0 ? x.stride(3) : s.in, out)});
    } else {
      passes.push_back({s, false, [=](const float *from, Range rows, float *to) { find_kernels()->max_pool(s, from, rows, to, state); }});
    }
  }
  at::Tensor y = at::empty(result_sizes, x.options(), format);
  run_in_bands(passes, floats(x), y.data_ptr<float>());
  BackwardNode::attach(y, {"mp::packed_pipeline_backward", format, {x, residual}, saved}, PipelineBackward{stages, x.sizes().vec()});
  return y;
}

// Whether a layer can write its result for x into some channels of wider maps.
bool can_write_slice(const mp_packed_layer *layer, const at::Tensor &x) {
  const bool has_kernel = layer && is_frozen(*layer) && !layer->is_linear() && !layer->geometry.uses_depthwise_kernels();
  return has_kernel && plain(x) && !gets_gradient(x) && accepts(*layer, x.sizes());
}

}  // namespace
}  // namespace mp::packed

int mp_packed_pipeline(const mp_packed_stage *stages, int count, mp_tensor x, mp_tensor gate, mp_tensor residual, mp_tensor *y, char *err) {
  using namespace mp::packed;
  return mp::guard(err, [&] {
    const PipelineInputs in{mp::tensor(x), gate ? mp::tensor(gate).contiguous() : at::Tensor(), residual ? mp::tensor(residual) : at::Tensor()};
    *y = nullptr;
    if (count < (gate ? 1 : 2) || !mp::plain(in.x)) return;
    std::vector<int64_t> sizes = in.x.sizes().vec();
    const std::vector<SizedStage> sized = size_stages({stages, stages + count}, sizes);
    if (sized.empty()) return;
    if (residual && !(sized.back().layer && mp::plain(in.residual) && in.residual.sizes() == sizes)) return;
    if (gate) {
      const bool has_kernel = !sized[0].layer->is_linear() && !in.needs_gradient() && mp::plain(in.gate);
      if (!has_kernel || in.gate.sizes() != at::IntArrayRef{in.x.size(0), in.x.size(1), 1, 1}) return;
    }
    *y = mp::handle(apply_pipeline(sized, in, sizes));
  });
}

int mp_packed_concatenate(const mp_packed_stage *stages, int count, const mp_tensor *inputs, mp_tensor *y, char *err) {
  using namespace mp::packed;
  return mp::guard(err, [&] {
    *y = nullptr;
    std::vector<int64_t> sizes;
    int64_t channels = 0;
    for (int i = 0; i < count; i++) {
      if (!inputs[i] || !can_write_slice(stages[i].layer, mp::tensor(inputs[i]))) return;
      std::vector<int64_t> own = output_sizes(*stages[i].layer, mp::tensor(inputs[i]).sizes());
      channels += std::exchange(own[1], 0);
      if (i > 0 && own != sizes) return;
      sizes = own;
    }
    RECORD_FUNCTION("mp::packed_concatenate", c10::ArrayRef<const c10::IValue>{});
    sizes.at(1) = channels;
    const at::Tensor result = at::empty(sizes, at::kFloat, kChannelsLast);
    float *to = result.data_ptr<float>();
    for (int i = 0; i < count; i++) {
      mp_packed_layer &layer = *stages[i].layer;
      const at::Tensor x = mp::tensor(inputs[i]).contiguous(kChannelsLast);
      layer.convolution.forward(shape_of(layer, x.sizes()), floats(x), {to, channels, nullptr, static_cast<Activation>(stages[i].activation)});
      to += layer.geometry.out;
    }
    *y = mp::handle(result);
  });
}
