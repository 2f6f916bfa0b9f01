// A folded segment as one autograd node: a sequence of units (foldedunit.h) with constant weights, of which only the input has a
// gradient. Its backward pass has one launch per convolution too, because the last gradient that reaches a unit's values also
// differentiates its activation and second norm.
#include <ATen/ops/linalg_vector_norm.h>
#include <torch/library.h>

#include <bit>
#include <limits>
#include <optional>
#include <vector>

#include "backwardnode.h"
#include "cuda.h"
#include "foldedunit.h"
#include "ops.h"

namespace mp::folded {
namespace {

// The numbers of values, as in ops.FoldedUnit.
constexpr int kNoValue = -1, kInputValue = 0;
int before_of(int unit) { return 2 * unit + 1; }
int after_of(int unit) { return 2 * unit + 2; }
int unit_of(int value) { return (value - 1) / 2; }

// An activation or gradient, in the input's dtype and in FP8. Either may be undefined.
struct Value {
  at::Tensor wide, fp8;
};

const float *floats_of(const at::Tensor &t) { return t.defined() ? t.const_data_ptr<float>() : nullptr; }
void *address_of(const at::Tensor &t) { return t.defined() ? t.data_ptr() : nullptr; }

Norm describe_norm(const NormTensors &n) {
  return {floats_of(n.tensors[0]), floats_of(n.tensors[1]), floats_of(n.tensors[2]), floats_of(n.tensors[3]), static_cast<float>(n.eps)};
}

Convolution describe_launch(const Launch &l) {
  const auto narrow = [](int64_t size) { return static_cast<int>(size); };
  Convolution c = {};
  c.is_backward = l.is_backward;
  c.fp8 = l.fp8;
  c.images = narrow(l.shape[0]), c.channels = narrow(l.shape[1]), c.height = narrow(l.shape[2]), c.width = narrow(l.shape[3]);
  c.stride = 1;
  if (const Unit *u = l.product) {
    c.source_channels = narrow(l.source.size(1)), c.source_height = narrow(l.source.size(2)), c.source_width = narrow(l.source.size(3));
    c.window = narrow(u->weight.size(2)), c.stride = u->stride, c.padding = u->padding;
    c.source = l.source.data_ptr();
    c.matrix = l.is_backward ? u->backward : u->forward;
    c.scale = l.is_backward ? u->backward_scale : u->constants + kScale * l.shape[1];
    c.shift = u->constants + kShift * u->shape[1];
  }
  if (const Unit *u = l.epilogue) {
    c.activation = u->activation;
    c.gain = u->second.exists() ? u->constants + kGain * l.shape[1] : nullptr;
    c.offset = u->second.exists() ? u->constants + kOffset * l.shape[1] : nullptr;
  }
  c.addend = address_of(l.addend), c.bypass = address_of(l.bypass), c.gate = address_of(l.gate);
  c.before = address_of(l.before), c.after = address_of(l.after), c.after_fp8 = address_of(l.after_fp8);
  return c;
}

// Reads the integers that ops.Scope.FoldedSegment writes.
std::vector<Unit> read_units(at::TensorList tensors, at::IntArrayRef program) {
  const int64_t *word = program.begin();
  const at::Tensor *tensor = tensors.begin();
  const auto read_int = [&] { return static_cast<int>(*word++); };
  const auto read_tensor = [&] { return *word++ ? (tensor++)->detach() : at::Tensor(); };
  const auto read_norm = [&] { return NormTensors{{read_tensor(), read_tensor(), read_tensor(), read_tensor()}, std::bit_cast<double>(*word++)}; };
  std::vector<Unit> units;
  while (word != program.end()) {
    units.push_back({read_int(), read_int(), read_int(), read_int(), static_cast<Activation>(read_int()), read_tensor(), read_tensor(), read_norm(), read_norm(), {},
                     nullptr, nullptr, nullptr, nullptr});
  }
  return units;
}

class Segment {
 public:
  Segment(std::vector<Unit> units, const at::Tensor &x, bool fp8, bool verifies)
      : units_(std::move(units)), options_(x.options().requires_grad(false)), fp8_(fp8), verifies_(verifies), gates_(units_.size()) {}

  // Sets the shapes of the units, and reports whether the kernels support them.
  bool infer_shapes(const at::Tensor &x) {
    const auto shape_of = [&](int value) { return value == kInputValue ? std::array{x.size(0), x.size(1), x.size(2), x.size(3)} : units_[unit_of(value)].shape; };
    for (Unit &u : units_) {
      u.shape = shape_of(u.has_convolution() ? u.source : u.residual);
      if (u.has_convolution()) {
        const int64_t window = u.weight.size(2);
        if (u.weight.size(1) != u.shape[1] || std::min(u.shape[2], u.shape[3]) + int64_t{2} * u.padding < window) return false;
        const auto convolve = [&](int64_t size) { return (size + int64_t{2} * u.padding - window) / u.stride + 1; };
        u.shape = {u.shape[0], u.weight.size(0), convolve(u.shape[2]), convolve(u.shape[3])};
      }
      const bool broadcasts = u.residual != kNoValue && shape_of(u.residual) != u.shape;
      const bool fits_in_int = c10::multiply_integers(u.shape) <= std::numeric_limits<int>::max();
      if (broadcasts || !fits_in_int || u.shape[1] % kChannelMultiple != 0) return false;
    }
    return true;
  }

  // Points the units at their folded weights, which it computes unless they are known. It returns their memory.
  at::Tensor fold_weights(const std::optional<at::Tensor> &known) {
    if (options_.device().is_cpu()) return at::empty({0});
    memory_ = known ? *known : at::empty({place_weights(0)}, options_.dtype(at::kByte));
    place_weights(reinterpret_cast<uintptr_t>(memory_.data_ptr()));
    if (known) return memory_;
    for (const Unit &u : units_) {
      const at::Tensor weight = u.has_convolution() ? u.weight.contiguous(at::MemoryFormat::ChannelsLast) : at::Tensor();
      const auto size = [&](int dimension) { return weight.defined() ? static_cast<int>(weight.size(dimension)) : 0; };
      const Folding args = {size(1),           static_cast<int>(u.shape[1]), size(2),   fp8_,       floats_of(weight), floats_of(u.bias), describe_norm(u.first),
                            describe_norm(u.second), u.forward,              u.backward, u.constants, u.backward_scale};
      launch<decltype(mp_cuda_fold)>("mp_cuda_fold", memory_, &args);
    }
    return memory_;
  }

  at::Tensor forward(const at::Tensor &x, bool needs_backward) {
    const int count = static_cast<int>(units_.size());
    std::vector<Value> values(after_of(count - 1) + 1);
    values[kInputValue].wide = x;
    for (int i = 0; i < count; i++) {
      const Unit &u = units_[i];
      const bool is_convolved = has_reader(&Unit::source, after_of(i), i, count);
      Launch l = prepare_launch(u, false, u.has_convolution() ? values[u.source] : Value{});
      l.epilogue = &u;
      if (u.residual != kNoValue) l.addend = values[u.residual].wide;
      if (has_reader(&Unit::residual, before_of(i), i, count)) l.before = allocate(l.shape, options_);
      if (i == count - 1 || has_reader(&Unit::residual, after_of(i), i, count) || (is_convolved && !fp8_)) l.after = allocate(l.shape, options_);
      if (is_convolved && fp8_) l.after_fp8 = allocate(l.shape, options_.dtype(at::kFloat8_e4m3fn));
      if (needs_backward && u.activation == Activation::silu) l.gate = allocate(l.shape, options_);
      if (needs_backward && u.activation == Activation::relu) l.gate = allocate({l.shape[0], l.shape[1] / 8, l.shape[2], l.shape[3]}, options_.dtype(at::kByte));
      run(l);

      gates_[i] = l.gate;
      values[before_of(i)].wide = l.before;
      values[after_of(i)] = {l.after, l.after_fp8};
      for (const int read : {u.source, u.residual}) {
        if (read != kNoValue && !is_read(read, i + 1, count)) values[read] = {};
      }
    }
    return values.back().wide;
  }

  at::Tensor backward(const at::Tensor &dy) const {
    const int count = static_cast<int>(units_.size());
    std::vector<Value> pending(after_of(count - 1) + 1);  // the gradients that have reached each value
    std::vector<Value> sums(count);                       // the gradient of each unit's sum, once it is complete
    pending.back().wide = dy;
    // Differentiates the end of unit i, as the epilogue of l.
    const auto complete = [&](int i, Launch l) {
      const Unit &u = units_[i];
      l.epilogue = &u;
      l.gate = gates_[i];
      l.addend = std::exchange(pending[after_of(i)], {}).wide;
      l.bypass = std::exchange(pending[before_of(i)], {}).wide;
      if (u.residual != kNoValue || !fp8_) l.after = allocate(l.shape, options_);
      if (u.has_convolution() && fp8_) l.after_fp8 = allocate(l.shape, options_.dtype(at::kFloat8_e5m2));
      run(l);
      sums[i] = {l.after, l.after_fp8};
    };

    for (int i = count - 1; i >= 0; i--) {
      const Unit &u = units_[i];
      if (!sums[i].wide.defined() && !sums[i].fp8.defined()) {
        const bool passes_through = !u.changes_sum() && (!fp8_ || pending[after_of(i)].fp8.defined());
        if (passes_through) {
          sums[i] = std::exchange(pending[after_of(i)], {});
        } else {
          complete(i, {true, fp8_, nullptr, nullptr, u.shape, {}, {}, {}, {}, {}, {}, {}});
        }
      }
      const Value sum = std::exchange(sums[i], {});
      if (u.residual != kNoValue) {
        Value &to = pending[u.residual];
        to = to.wide.defined() ? Value{to.wide + sum.wide, {}} : sum;
      }
      if (!u.has_convolution()) continue;

      const int producer = unit_of(u.source);
      Launch l = prepare_launch(u, true, sum);
      if (!is_read(before_of(producer), producer, i) && !is_read(u.source, producer, i)) {
        complete(producer, l);
        continue;
      }
      l.addend = pending[u.source].wide;
      l.after = allocate(l.shape, options_);
      run(l);
      pending[u.source] = {l.after, {}};
    }
    return pending[kInputValue].wide;
  }

 private:
  static at::Tensor allocate(const std::array<int64_t, 4> &shape, const at::TensorOptions &options) { return at::empty(shape, options, at::MemoryFormat::ChannelsLast); }

  // Whether a unit in [from, to) has the value as that operand.
  bool has_reader(int Unit::*operand, int value, int from, int to) const {
    return std::any_of(units_.begin() + from, units_.begin() + to, [&](const Unit &u) { return u.*operand == value; });
  }
  bool is_read(int value, int from, int to) const { return has_reader(&Unit::source, value, from, to) || has_reader(&Unit::residual, value, from, to); }

  // Returns the launch of a unit's convolution or its transpose, without an epilogue.
  Launch prepare_launch(const Unit &u, bool is_backward, const Value &source) const {
    const auto &shape = is_backward ? units_[unit_of(u.source)].shape : u.shape;
    return {is_backward, fp8_, u.has_convolution() ? &u : nullptr, nullptr, shape, fp8_ ? source.fp8 : source.wide, {}, {}, {}, {}, {}, {}};
  }

  // Lays out the folded weights from an address on, and returns their bytes.
  int64_t place_weights(uintptr_t start) {
    constexpr int64_t kAlignment = 256;
    int64_t size = 0;
    const auto take = [&](int64_t bytes) { return std::bit_cast<void *>(start + std::exchange(size, size + fused::ceil_div(bytes, kAlignment) * kAlignment)); };
    const auto pad = [](int64_t rows) { return fused::ceil_div(rows, kChannelGroup) * kChannelGroup; };
    for (Unit &u : units_) {
      const int64_t k = u.shape[1], c = u.has_convolution() ? u.weight.size(1) : 0;
      const int64_t window_bytes = u.has_convolution() ? u.weight.size(2) * u.weight.size(3) * (fp8_ ? 1 : 2) : 0;
      u.forward = take(pad(k) * window_bytes * c);
      u.backward = take(pad(c) * window_bytes * k);
      u.constants = static_cast<float *>(take(4 * k * kConstants));
      u.backward_scale = static_cast<float *>(take(4 * c));
    }
    return size;
  }

  void run(const Launch &l) const {
    if (options_.device().is_cpu()) return twin::compute(l, options_.dtype() == at::kDouble ? at::kDouble : at::kFloat);
    const Convolution args = describe_launch(l);
    launch<decltype(mp_cuda_convolve)>("mp_cuda_convolve", memory_, &args);
    if (verifies_) twin::verify(l);
  }

  std::vector<Unit> units_;
  at::TensorOptions options_;
  bool fp8_, verifies_;
  at::Tensor memory_;
  std::vector<at::Tensor> gates_;  // by unit
};

// Returns the last unit's result and the folded weights, which a later call may pass as known. It returns neither if the kernels do not
// support x. With verifies, it compares each launch with the twin, also in the backward pass.
std::vector<at::Tensor> run_segment(const at::Tensor &x, at::TensorList tensors, at::IntArrayRef program, bool fp8, bool verifies, const std::optional<at::Tensor> &known) {
  if (x.dim() != 4 || x.numel() == 0 || (x.is_cuda() && x.scalar_type() != at::kBFloat16)) return {};
  Segment segment(read_units(tensors, program), x, fp8, verifies);
  if (!segment.infer_shapes(x)) return {};

  const bool needs_backward = gets_gradient(x);
  at::Tensor y, weights;
  {
    const at::NoGradGuard no_grad;
    weights = segment.fold_weights(known);
    y = segment.forward(aligned(x), needs_backward);
  }
  BackwardNode::attach(y, {"folded segment", at::MemoryFormat::ChannelsLast, {x}, {}},
                       [segment](BackwardNode &, const at::Tensor &dy) -> BackwardNode::Tensors { return {segment.backward(aligned(dy))}; });
  return {y, weights};
}

// Returns logits [N K]. The backward pass scales each image's gradient to a maximum of 1, which the range of FP8 is chosen for.
at::Tensor normalize_gradient(const at::Tensor &logits) {
  const at::Tensor y = logits.detach();
  BackwardNode::attach(y, {"normalized gradient", at::MemoryFormat::Contiguous, {logits}, {}}, [](BackwardNode &, const at::Tensor &dy) -> BackwardNode::Tensors {
    return {dy / at::linalg_vector_norm(dy, std::numeric_limits<double>::infinity(), 1, true).clamp_min_(1e-37)};
  });
  return y;
}

}  // namespace
}  // namespace mp::folded

int mp_has_folded_kernels(int gpu) {
  const auto probe = mp::launcher<decltype(mp_cuda_can_convolve)>("mp_cuda_can_convolve");
  return probe && probe(gpu);
}

// NOLINTNEXTLINE(bugprone-throwing-static-initialization): libtorch registers operations while the library loads
TORCH_LIBRARY_FRAGMENT(mp, library) {
  library.def("folded_segment(Tensor x, Tensor[] tensors, int[] program, bool fp8, bool verifies, Tensor? known) -> Tensor[]", &mp::folded::run_segment);
  library.def("normalize_gradient(Tensor logits) -> Tensor", &mp::folded::normalize_gradient);
}
