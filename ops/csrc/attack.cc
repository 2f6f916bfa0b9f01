// The step of sign attacks in one pass, and rows of a Jacobian.
#include "attack.h"

#include <ATen/ATen.h>
#include <ATen/Parallel.h>
#include <torch/csrc/autograd/autograd.h>

#include "guard.h"

namespace {

template <class T>
void sign_step(T *out, const T *x, const T *g, const T *x0, int64_t from, int64_t to, T alpha, T eps, T lo, T hi) {
  for (int64_t i = from; i < to; i++) {
    T v = x[i] + (g[i] > 0 ? alpha : g[i] < 0 ? -alpha : T(0));
    T least = x0[i] - eps, most = x0[i] + eps;
    v = v < least ? least : v;
    v = v > most ? most : v;
    v = v < lo ? lo : v;
    out[i] = v > hi ? hi : v;
  }
}

}  // namespace

int mp_sign_step(mp_tensor x, mp_tensor grad, mp_tensor x0, double alpha, double eps, double lo, double hi, mp_tensor *next,
                 char *err) {
  return mp::guard(err, [&] {
    at::NoGradGuard no_grad;
    at::Tensor from = mp::tensor(x).detach(), start = mp::tensor(x0).detach(), g = mp::tensor(grad).detach();
    TORCH_CHECK(g.sizes() == from.sizes() && start.sizes() == from.sizes(), "shapes ", from.sizes(), ", ", g.sizes(), " and ",
                start.sizes(), " differ");
    auto type = from.scalar_type();
    if (!from.is_cpu() || (type != at::kFloat && type != at::kDouble) || !from.is_non_overlapping_and_dense()) {
      at::Tensor moved = from + g.to(type).sign().nan_to_num(0) * alpha;
      *next = mp::handle(at::clamp(at::minimum(at::maximum(moved, start - eps), start + eps), lo, hi));
      return;
    }
    at::Tensor out = at::empty_like(from);
    auto like = [&](const at::Tensor &t) {
      return t.scalar_type() == type && t.strides() == from.strides() ? t : at::empty_like(from).copy_(t);
    };
    g = like(g), start = like(start);
    TORCH_CHECK(out.strides() == from.strides(), "result and input of the sign step have different strides");
    at::parallel_for(0, from.numel(), 1 << 15, [&](int64_t begin, int64_t end) {
      if (type == at::kDouble) {
        sign_step(out.data_ptr<double>(), from.const_data_ptr<double>(), g.const_data_ptr<double>(), start.const_data_ptr<double>(), begin, end,
                  alpha, eps, lo, hi);
      } else {
        sign_step(out.data_ptr<float>(), from.const_data_ptr<float>(), g.const_data_ptr<float>(), start.const_data_ptr<float>(), begin, end,
                  static_cast<float>(alpha), static_cast<float>(eps), static_cast<float>(lo), static_cast<float>(hi));
      }
    });
    *next = mp::handle(out);
  });
}

int mp_pullback_keep(mp_tensor y, mp_tensor dy, mp_tensor input, int keep, mp_tensor *result, char *err) {
  return mp::guard(err, [&] {
    TORCH_CHECK(mp::tensor(dy).sizes() == mp::tensor(y).sizes(), "the result has shape ", mp::tensor(y).sizes(),
                ", its gradient ", mp::tensor(dy).sizes());
    TORCH_CHECK(mp::tensor(input).requires_grad(), "the input does not require grad");
    auto grads = torch::autograd::grad({mp::tensor(y)}, {mp::tensor(input)}, {mp::tensor(dy)}, keep != 0, /*create_graph=*/false,
                                       /*allow_unused=*/true);
    TORCH_CHECK(grads[0].defined(), "the result does not depend on the input");
    *result = mp::handle(std::move(grads[0]));
  });
}
