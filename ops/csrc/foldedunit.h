// A unit of a folded segment, one launch of its kernel, and the same computation in libtorch's operations: the plain twin. The twin
// runs on a CPU, where it tests the segments, simulates FP8, and is the reference for the kernels.
//
// Legend: N samples, C channels in, K channels out, H height, W width, R window size.
#pragma once

#include <ATen/TensorOperators.h>
#include <ATen/core/Tensor.h>
#include <ATen/ops/arange.h>
#include <ATen/ops/convolution.h>
#include <ATen/ops/convolution_backward.h>
#include <ATen/ops/empty.h>
#include <ATen/ops/silu.h>
#include <ATen/ops/where.h>
#include <ATen/ops/zeros.h>

#include <array>

#include "foldedconv.h"

namespace mp::folded {

struct NormTensors {
  std::array<at::Tensor, 4> tensors;  // weight, bias, mean and variance [K]; undefined for the identity
  double eps = 0;

  bool exists() const { return tensors[0].defined(); }
};

// before = first(convolution(source)) + residual, and after = activation(second(before)). Each part is optional.
struct Unit {
  int source, residual;  // values; see ops.FoldedUnit
  int stride, padding;
  Activation activation;
  at::Tensor weight, bias;  // [K C R R] and [K]
  NormTensors first, second;

  std::array<int64_t, 4> shape;  // of its values: N K H W
  // The results of mp_cuda_fold.
  void *forward, *backward;
  float *constants, *backward_scale;

  bool has_convolution() const { return weight.defined(); }
  bool changes_sum() const { return second.exists() || activation != Activation::none; }
};

// The operands of a Convolution. All but a ReLU's gate [N K/8 H W] are [N K H W].
struct Launch {
  bool is_backward, fp8;
  const Unit *product;   // whose convolution is computed; may be null
  const Unit *epilogue;  // whose second norm and activation are applied; may be null
  std::array<int64_t, 4> shape;
  at::Tensor source, addend, bypass, gate, before, after, after_fp8;
};

namespace twin {

// The arithmetic of the twin has at least float32.
inline at::Tensor widen(const at::Tensor &t, at::ScalarType type) { return t.to(at::kCPU).to(type); }
inline at::Tensor per_channel(const at::Tensor &t, at::ScalarType type) { return widen(t, type).view({-1, 1, 1}); }

inline at::Tensor find_gain(const NormTensors &n, at::ScalarType type) {
  return per_channel(n.tensors[0], type) * (per_channel(n.tensors[3], type) + n.eps).rsqrt();
}

inline at::Tensor apply_norm(const NormTensors &n, const at::Tensor &x) {
  if (!n.exists()) return x;
  const at::ScalarType type = x.scalar_type();
  return (x - per_channel(n.tensors[2], type)) * find_gain(n, type) + per_channel(n.tensors[1], type);
}

inline at::Tensor multiply(const Launch &l, at::ScalarType type) {
  if (!l.product) return at::zeros(l.shape, type);
  const Unit &u = *l.product;
  at::Tensor weight = widen(u.weight, type), source = widen(l.source, type);
  if (u.first.exists()) weight = weight * find_gain(u.first, type).unsqueeze(1);
  if (l.fp8) {
    const at::Tensor scale = weight.abs().amax({l.is_backward ? 0 : 1, 2, 3}, true).clamp_min(1e-30) / kMaxE4M3;
    weight = (weight / scale).to(at::kFloat8_e4m3fn).to(type) * scale / (l.is_backward ? kGradientScale : kActivationScale);
  }
  if (l.is_backward) {
    const at::Tensor like = at::empty(l.shape, type, at::MemoryFormat::ChannelsLast);
    return std::get<0>(at::convolution_backward(source, like, weight, {}, u.stride, u.padding, 1, false, 0, 1, {true, false, false}));
  }
  const at::Tensor bias = u.bias.defined() ? per_channel(u.bias, type) : at::zeros({l.shape[1], 1, 1}, type);
  return at::convolution(source, weight, {}, u.stride, u.padding, 1, false, 0, 1) + apply_norm(u.first, bias);
}

inline at::Tensor list_bits() { return at::arange(8).exp2().to(at::kByte).view({8, 1, 1}); }

// Returns an activation's derivative [N K H W].
inline at::Tensor read_gate(const at::Tensor &gate, at::ScalarType type) {
  if (gate.scalar_type() != at::kByte) return widen(gate, type);
  return (gate.to(at::kCPU).unsqueeze(2).bitwise_and(list_bits()) != 0).flatten(1, 2).to(type);
}

// Writes the results of l, which must be on the CPU.
inline void compute(const Launch &l, at::ScalarType type) {
  const Activation activation = l.epilogue ? l.epilogue->activation : Activation::none;
  const NormTensors second = l.epilogue ? l.epilogue->second : NormTensors{};
  at::Tensor v = multiply(l, type);
  if (l.addend.defined()) v = v + widen(l.addend, type);

  if (l.is_backward) {
    if (activation == Activation::relu) v = at::where(read_gate(l.gate, at::kBool), v, 0);
    if (activation == Activation::silu) v = v * read_gate(l.gate, type);
    if (second.exists()) v = v * find_gain(second, type);
    if (l.bypass.defined()) v = v + widen(l.bypass, type);
  } else {
    if (l.before.defined()) l.before.copy_(v);
    v = apply_norm(second, v);
    if (l.gate.defined() && activation == Activation::relu) l.gate.copy_(((v <= 0).logical_not().unflatten(1, {-1, 8}) * list_bits()).sum(2));
    if (l.gate.defined() && activation == Activation::silu) l.gate.copy_(v.sigmoid() * (1 + v * (1 - v.sigmoid())));
    if (activation != Activation::none) v = activation == Activation::relu ? v.relu() : at::silu(v);
  }

  if (l.after.defined()) l.after.copy_(v);
  const float largest = l.is_backward ? kMaxE5M2 : kMaxE4M3;
  if (l.after_fp8.defined()) l.after_fp8.copy_((v * (l.is_backward ? kGradientScale : kActivationScale)).clamp(-largest, largest));
}

// Repeats a GPU's launch for its first and last image, and throws if a result differs by more than rounding explains.
inline void verify(const Launch &gpu) {
  Launch cpu = gpu;
  cpu.shape[0] = std::min<int64_t>(gpu.shape[0], 2);
  const auto select = [&](const at::Tensor &t) { return t.slice(0, 0, gpu.shape[0], std::max<int64_t>(gpu.shape[0] - 1, 1)).to(at::kCPU); };
  for (at::Tensor *t : {&cpu.source, &cpu.addend, &cpu.bypass, &cpu.gate, &cpu.before, &cpu.after, &cpu.after_fp8}) {
    if (t->defined()) *t = select(*t);
  }
  compute(cpu, at::kFloat);

  for (const auto result : {&Launch::gate, &Launch::before, &Launch::after, &Launch::after_fp8}) {
    if (!(gpu.*result).defined()) continue;
    const at::Tensor got = read_gate(select(gpu.*result), at::kFloat), want = read_gate(cpu.*result, at::kFloat);
    // In a single byte, a value that rounds the other way differs by much.
    const double tolerance = (gpu.*result).element_size() == 1 ? 0.1 : 0.02;
    const auto difference = (got - want).norm().item<double>(), size = want.norm().item<double>();
    // Untrained statistics may overflow, which leaves nothing to compare.
    TORCH_CHECK(difference <= tolerance * size + 1e-30 || !std::isfinite(size), "a folded convolution differs from the CPU by ", 100 * difference / size, " % in ",
                gpu.is_backward ? "the gradient" : "the output", " of shape ", at::IntArrayRef(gpu.shape));
  }
}

}  // namespace twin
}  // namespace mp::folded
