// The layers of transformers as operations with gradients: what they keep, and how threads share them. product.cc and tokenrows.cc compute.
//
// Legend: M rows (all tokens of all samples), D and E features, B groups of T tokens that attend to one another, A heads.
#include "tokens.h"

#include <ATen/Parallel.h>
#include <ATen/record_function.h>
#include <torch/csrc/autograd/custom_function.h>

#include <algorithm>
#include <cmath>

#include "cpu.h"
#include "gemm.h"
#include "guard.h"
#include "packed/convolution.h"
#include "tokenrows.h"

namespace mp::tokens {
namespace {

using product::Block, product::Factor, product::Finish;
using torch::autograd::AutogradContext, torch::autograd::variable_list;

bool covers(const at::Tensor &t) { return has_own_products() && plain(t) && t.dim() > 0 && t.numel() > 0; }

bool covers_vector(const at::Tensor &t, int64_t n) { return covers(t) && t.dim() == 1 && t.size(0) == n && t.is_contiguous(); }

float *floats(const at::Tensor &t) { return t.defined() ? t.data_ptr<float>() : nullptr; }

// Calls f(row, sums) for m rows, and returns what it has added to sums [n]. Blocks of rows are added in their order, whatever the number of threads.
template <class F>
at::Tensor sum_rows(int64_t m, int64_t n, F &&f) {
  constexpr int64_t kRows = 64;
  const at::Tensor blocks = at::zeros({at::divup(m, kRows), n}, at::kFloat), sum = at::zeros({n}, at::kFloat);
  float *const sums = floats(blocks);
  at::parallel_for(0, blocks.size(0), 1, [&](int64_t begin, int64_t end) {
    for (int64_t r = begin * kRows; r < std::min(end * kRows, m); r++) f(r, sums + r / kRows * n);
  });
  for (int64_t b = 0; b < blocks.size(0); b++) rows::add(sums + b * n, n, floats(sum));
  return sum;
}

void refuse_second_derivative() { TORCH_CHECK(!at::GradMode::is_enabled(), "fused transformer layers do not support double backward"); }

// It keeps GELU's derivative, which costs the forward pass one multiplication, in place of GELU's argument.
struct Linear : torch::autograd::Function<Linear> {
  static at::Tensor forward(AutogradContext *ctx, const at::Tensor &x, const at::Tensor &w, const std::optional<at::Tensor> &b, bool gelu, bool graph) {
    RECORD_FUNCTION("mp::linear", c10::ArrayRef<const c10::IValue>{});
    const int64_t e = w.size(0), d = w.size(1);
    auto shape = x.sizes().vec();
    shape.back() = e;
    const at::Tensor y = at::empty(shape, x.options()), slopes = gelu && graph ? at::empty_like(y) : at::Tensor();
    float *const out = floats(y), *const slope = floats(slopes), *const bias = b ? floats(*b) : nullptr;
    multiply_together({floats(x), d}, {floats(w), d, true}, x.numel() / d, e, d, out, [&](Block of) {
      for (int64_t r = of.row; r < of.row + of.rows; r++) {
        const int64_t at = r * e + of.column;
        if (bias) rows::add(bias + of.column, of.columns, out + at);
        if (gelu) rows::gelu(out + at, of.columns, slope ? slope + at : nullptr);
      }
    });
    ctx->save_for_backward({w.requires_grad() ? x : at::Tensor(), w, slopes});
    ctx->saved_data["bias"] = b.has_value();
    return y;
  }

  static variable_list backward(AutogradContext *ctx, variable_list dys) {
    refuse_second_derivative();
    RECORD_FUNCTION("mp::linear_backward", c10::ArrayRef<const c10::IValue>{});
    const auto saved = ctx->get_saved_variables();
    const at::Tensor &x = saved[0], &w = saved[1], &slopes = saved[2];
    const at::Tensor dy = dys[0].contiguous(), dz = slopes.defined() ? at::empty_like(dy) : dy;  // of what GELU gets
    const int64_t e = w.size(0), d = w.size(1), m = dy.numel() / e;
    const bool of_bias = ctx->saved_data["bias"].toBool() && ctx->needs_input_grad(2);
    float *const back = floats(dy), *const slope = floats(slopes), *const g = floats(dz);
    at::Tensor dx, dw, db;
    if (slope || of_bias) {
      db = sum_rows(m, of_bias ? e : 0, [&](int64_t r, float *sums) {
        if (slope) rows::multiply(back + r * e, slope + r * e, e, g + r * e);
        if (of_bias) rows::add(g + r * e, e, sums);
      });
    }
    if (ctx->needs_input_grad(0)) {
      auto shape = dy.sizes().vec();
      shape.back() = d;
      dx = at::empty(shape, dy.options());
      multiply_together({g, e}, {floats(w), d}, m, d, e, floats(dx));
    }
    if (ctx->needs_input_grad(1)) {
      dw = at::empty({e, d}, dy.options());
      multiply_together({g, e, true}, {floats(x), d}, e, d, m, floats(dw));
    }
    return {dx, dw, of_bias ? db : at::Tensor(), {}, {}};
  }
};

// The sum goes on beside the norm, so the backward pass adds their gradients while it has a row at hand.
struct LayerNorm : torch::autograd::Function<LayerNorm> {
  static constexpr int64_t kBandElements = 1 << 10;  // of the rows that are normalised together

  static variable_list forward(AutogradContext *ctx, const at::Tensor &x, const at::Tensor &w, const at::Tensor &b,
                               const std::optional<at::Tensor> &residual, double eps) {
    RECORD_FUNCTION("mp::layer_norm", c10::ArrayRef<const c10::IValue>{});
    const int64_t d = x.size(-1), m = x.numel() / d;
    const at::Tensor y = at::empty(x.sizes(), x.options()), sum = residual ? at::empty_like(y) : x, moments = at::empty({m, 2}, x.options());
    float *const in = floats(x), *const beside = residual ? floats(*residual) : nullptr, *const both = floats(sum), *const out = floats(y);
    const float *const weight = floats(w), *const bias = floats(b);
    auto *const of = static_cast<rows::Moments *>(moments.data_ptr());
    at::parallel_for(0, m, 64, [&](int64_t begin, int64_t end) {
      const int64_t band = at::divup(kBandElements, d);
      for (int64_t r = begin; r < end; r += band) {
        const int64_t count = std::min(band, end - r);
        if (beside) std::copy_n(in + r * d, count * d, both + r * d), rows::add(beside + r * d, count * d, both + r * d);
        rows::normalise(both + r * d, weight, bias, count, d, static_cast<float>(eps), out + r * d, of + r);
      }
    });
    ctx->save_for_backward({sum, w, moments});
    return residual ? variable_list{y, sum} : variable_list{y};
  }

  static variable_list backward(AutogradContext *ctx, variable_list dys) {
    refuse_second_derivative();
    RECORD_FUNCTION("mp::layer_norm_backward", c10::ArrayRef<const c10::IValue>{});
    const auto saved = ctx->get_saved_variables();
    const at::Tensor dy = dys[0].contiguous(), dsum = dys.size() > 1 ? dys[1].contiguous() : at::Tensor(), dx = at::empty_like(dy);
    const int64_t d = dy.size(-1);
    const bool learns = ctx->needs_input_grad(1) || ctx->needs_input_grad(2);
    float *const x = floats(saved[0]), *const weight = floats(saved[1]), *const back = floats(dy), *const beside = floats(dsum), *const to = floats(dx);
    const auto *const of = static_cast<const rows::Moments *>(saved[2].data_ptr());
    const at::Tensor both = sum_rows(dy.numel() / d, 2 * d, [&](int64_t r, float *sums) {
      rows::normalise_backward(x + r * d, back + r * d, weight, of[r], d, to + r * d, learns ? sums : nullptr, sums + d);
      if (beside) rows::add(beside + r * d, d, to + r * d);
    });
    return {dx, both.narrow(0, 0, d), both.narrow(0, d, d), beside ? dx : at::Tensor(), {}};
  }
};

// The matrices [T D] of a tensor [B A T D], counted through B and A.
struct Heads {
  float *data;
  int64_t heads, group, head, ld;
  Heads(const at::Tensor &t) : data(floats(t)), heads(t.size(1)), group(t.stride(0)), head(t.stride(1)), ld(t.stride(2)) {}
  float *at(int64_t i) const { return data + i / heads * group + i % heads * head; }
  Factor operator[](int64_t i) const { return {at(i), ld}; }
};

// Whether the matrices of the last two dimensions lie row by row.
bool by_rows(const at::Tensor &t) { return t.stride(-1) == 1 && t.stride(-2) >= t.size(-1); }

// A head's weights [T T] are saved if they are at most twice the size of its keys and values. Otherwise the backward pass computes them again, so that
// memory grows with T and not with its square.
struct Attention : torch::autograd::Function<Attention> {
  static constexpr int64_t kMostTokens = 320;  // beyond, the weights of a head leave the cache, and the library's blocks do not

  static float scale(int64_t d) { return 1 / std::sqrt(static_cast<float>(d)); }

  // The distance between the rows of a head's weights, which start at cache lines.
  static int64_t pad_row(int64_t t) { return at::divup(t, product::kTileColumns) * product::kTileColumns; }

  static void weigh(Factor q, Factor k, int64_t t, int64_t d, float *weights) {
    product::multiply(q, k.t(), d, weights, pad_row(t), {0, t, 0, t});
    for (int64_t r = 0; r < t; r++) rows::softmax(weights + r * pad_row(t), t, scale(d));
  }

  static at::Tensor forward(AutogradContext *ctx, const at::Tensor &qkv) {
    RECORD_FUNCTION("mp::attention", c10::ArrayRef<const c10::IValue>{});
    const int64_t b = qkv.size(1), a = qkv.size(2), t = qkv.size(3), d = qkv.size(4), ld = pad_row(t);
    const at::Tensor y = at::empty_strided({b, a, t, d}, {t * a * d, d, a * d, 1}, qkv.options());
    const at::Tensor saved = qkv.requires_grad() && t <= 4 * d ? at::empty({b * a, t, ld}, qkv.options()) : at::Tensor();
    const Heads q(qkv[0]), k(qkv[1]), v(qkv[2]), out(y);
    at::parallel_for(0, b * a, 1, [&](int64_t begin, int64_t end) {
      const packed::Buffer scratch(t * ld);
      for (int64_t i = begin; i < end; i++) {
        float *const weights = saved.defined() ? floats(saved) + i * t * ld : scratch.data();
        weigh(q[i], k[i], t, d, weights);
        product::multiply({weights, ld}, v[i], t, out.at(i), out.ld, {0, t, 0, d});
      }
    });
    ctx->save_for_backward({qkv, saved});
    return y;
  }

  static variable_list backward(AutogradContext *ctx, variable_list dys) {
    refuse_second_derivative();
    RECORD_FUNCTION("mp::attention_backward", c10::ArrayRef<const c10::IValue>{});
    const at::Tensor qkv = ctx->get_saved_variables()[0], dqkv = at::empty_strided(qkv.sizes(), qkv.strides(), qkv.options());
    const at::Tensor dy = by_rows(dys[0]) ? dys[0] : dys[0].clone(at::MemoryFormat::Contiguous);
    const at::Tensor saved = ctx->get_saved_variables()[1];
    const int64_t t = qkv.size(3), d = qkv.size(4), ld = pad_row(t);
    const Heads q(qkv[0]), k(qkv[1]), v(qkv[2]), dq(dqkv[0]), dk(dqkv[1]), dv(dqkv[2]), back(dy);
    at::parallel_for(0, qkv.size(1) * qkv.size(2), 1, [&](int64_t begin, int64_t end) {
      const packed::Buffer scratch(t * ld), slopes(t * ld);
      for (int64_t i = begin; i < end; i++) {
        float *const weights = saved.defined() ? floats(saved) + i * t * ld : scratch.data();
        const Factor p{weights, ld}, g{slopes.data(), ld};
        if (!saved.defined()) weigh(q[i], k[i], t, d, weights);
        product::multiply(p.t(), back[i], t, dv.at(i), dv.ld, {0, t, 0, d});
        product::multiply(back[i], v[i].t(), d, slopes.data(), ld, {0, t, 0, t});
        for (int64_t r = 0; r < t; r++) rows::softmax_backward(weights + r * ld, t, scale(d), slopes.data() + r * ld);
        product::multiply(g, k[i], t, dq.at(i), dq.ld, {0, t, 0, d});
        product::multiply(g.t(), q[i], t, dk.at(i), dk.ld, {0, t, 0, d});
      }
    });
    return {dqkv};
  }
};

}  // namespace
}  // namespace mp::tokens

int mp_fused_linear(mp_tensor x, mp_tensor w, mp_tensor b, int32_t gelu, mp_tensor *y, char *err) {
  using namespace mp::tokens;
  return mp::guard(err, [&] {
    const at::Tensor &input = mp::tensor(x), &weight = mp::tensor(w);
    const auto bias = b ? std::optional(mp::tensor(b)) : std::nullopt;
    *y = nullptr;
    if (!covers(input) || !covers(weight) || weight.dim() != 2 || weight.size(1) != input.size(-1) || (bias && !covers_vector(*bias, weight.size(0)))) return;
    *y = mp::handle(Linear::apply(input.contiguous(), weight.contiguous(), bias, gelu != 0, at::GradMode::is_enabled()));
  });
}

int mp_fused_layer_norm(mp_tensor x, mp_tensor residual, mp_tensor w, mp_tensor b, double eps, mp_tensor *y, mp_tensor *sum, char *err) {
  using namespace mp::tokens;
  return mp::guard(err, [&] {
    const at::Tensor &input = mp::tensor(x);
    *y = *sum = nullptr;
    if (!covers(input) || !covers_vector(mp::tensor(w), input.size(-1)) || !covers_vector(mp::tensor(b), input.size(-1))) return;
    if (residual && (!covers(mp::tensor(residual)) || mp::tensor(residual).sizes() != input.sizes())) return;
    const auto beside = residual ? std::optional(mp::tensor(residual).contiguous()) : std::nullopt;
    const auto made = LayerNorm::apply(input.contiguous(), mp::tensor(w), mp::tensor(b), beside, eps);
    *y = mp::handle(made[0]);
    if (residual) *sum = mp::handle(made[1]);
  });
}

int mp_fused_attention(mp_tensor qkv, mp_tensor *y, char *err) {
  using namespace mp::tokens;
  return mp::guard(err, [&] {
    const at::Tensor &all = mp::tensor(qkv);
    *y = nullptr;
    if (!covers(all) || all.dim() != 5 || all.size(0) != 3 || all.size(3) > Attention::kMostTokens || !by_rows(all) || !all.is_non_overlapping_and_dense()) return;
    *y = mp::handle(Attention::apply(all));
  });
}
