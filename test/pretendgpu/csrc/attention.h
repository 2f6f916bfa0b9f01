// CPU kernels for libtorch's memory-efficient attention, which has none. libtorch's own rules decide when float32 attention uses it.
#pragma once

#include <ATen/SDPBackend.h>
#include <ATen/native/transformers/attention.h>
#include <ATen/ops/_fused_sdp_choice.h>
#include <torch/library.h>

#include <cmath>

namespace pretend::attention {

using at::Tensor;
using Results = std::tuple<Tensor, Tensor, Tensor, Tensor>;

inline double resolve_scale(const Tensor &q, std::optional<double> scale) { return scale.value_or(1 / std::sqrt(q.size(-1))); }

inline Tensor compute_scores(const Tensor &q, const Tensor &k, const Tensor &bias, bool causal, std::optional<double> scale) {
  Tensor scores = q.matmul(k.mT()).mul(resolve_scale(q, scale));
  if (bias.defined()) scores.add_(bias);
  if (causal) scores.add_(scores.new_full({q.size(-2), k.size(-2)}, -INFINITY).triu(1));
  return scores;
}

// Stores t [batch heads tokens features] with the tokens before the heads, as the real kernels do.
inline Tensor store_by_token(const Tensor &t) { return t.transpose(1, 2).contiguous().transpose(1, 2); }

inline Results forward(const Tensor &q, const Tensor &k, const Tensor &v, const std::optional<Tensor> &bias, bool, double, bool causal,
                       std::optional<double> scale) {
  const Tensor scores = compute_scores(q, k, bias.value_or(Tensor()), causal, scale), log_sums = scores.logsumexp(-1);
  const Tensor unused = q.new_zeros({}, at::kLong);  // the state of dropout
  return {store_by_token(scores.sub(log_sums.unsqueeze(-1)).exp().matmul(v)), log_sums, unused, unused};
}

inline Results backward(const Tensor &dy, const Tensor &q, const Tensor &k, const Tensor &v, const Tensor &bias, const Tensor &y, const Tensor &log_sums,
                        const Tensor &, const Tensor &, double, std::array<bool, 4> needed, bool causal, std::optional<double> scale) {
  const Tensor weights = compute_scores(q, k, bias, causal, scale).sub(log_sums.unsqueeze(-1)).exp();
  const Tensor dscores = weights.mul(dy.matmul(v.mT()).sub(dy.mul(y).sum(-1, true))), scaled = dscores.mul(resolve_scale(q, scale));
  return {store_by_token(scaled.matmul(k)), store_by_token(scaled.mT().matmul(q)), store_by_token(weights.mT().matmul(dy)), needed[3] ? dscores : Tensor()};
}

inline int64_t choose_backend(const Tensor &q, const Tensor &k, const Tensor &v, const std::optional<Tensor> &mask, double dropout, bool causal,
                              std::optional<double> scale, bool grouped) {
  if (q.scalar_type() != at::kFloat || dropout > 0) return static_cast<int64_t>(at::SDPBackend::math);
  return at::_fused_sdp_choice(q, k, v, mask, dropout, causal, scale, grouped);
}

inline void install() {
  static auto *library = new torch::Library(torch::Library::IMPL, "aten", c10::DispatchKey::CPU, __FILE__, __LINE__);
  library->impl("_scaled_dot_product_efficient_attention", &forward);
  library->impl("_scaled_dot_product_efficient_attention_backward", &backward);
  at::native::_fused_sdp_choice_stub.set_cuda_dispatch_ptr(&choose_backend);
}

}  // namespace pretend::attention
