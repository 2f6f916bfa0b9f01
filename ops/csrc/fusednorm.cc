// Batch norm, the sum with a residual and the rectifier, in two passes over memory forward (statistics, result) and two back
// (sums, gradient) where a composition of ATen operations takes up to five and four.
//
//   v[m,c] = x[m,c] scale[c] + shift[c] (+ residual[m,c]),  y = max(v, 0),  scale = weight/sigma, shift = bias - mean scale
//   g = dy where v > 0, else 0; the residual's gradient is g
//   dbias = sum g,  dweight = sum g (x - mean) / sigma
//   dx = scale (g - mean of g - (x - mean) mean of g (x - mean) / sigma^2);  of running statistics dx = scale g
//
// With SiLU, y = v s and g = dy s (1 + v (1 - s)), where s = sigmoid(v). ReLU6 and hardswish round as libtorch's do.
//
// Rows m are all pixels of all samples. They are cut into blocks whose size depends on C alone; a block's sums are float32,
// the blocks' sums are added up in float64 in their order, so no bit depends on the number of threads. Without fused
// multiply-adds (Makefile) v is the same bits whenever it is computed: the backward pass computes it again instead of reading y.
#include "fusednorm.h"

#include <ATen/Parallel.h>
#include <ATen/ops/empty.h>
#include <ATen/ops/empty_like.h>

#include <algorithm>
#include <cmath>
#include <vector>

#include "backwardnode.h"
#include "cpu.h"
#include "dispatch.h"
#include "guard.h"
#include "norm/kernels.h"

namespace mp::norm {
namespace {

constexpr int64_t kBlock = 8192;  // elements of a block: what is read twice is still in the processor's cache
constexpr int64_t kGrain = 4;     // blocks that are worth a thread

const Kernels &kernels() {
  static const Kernels &found = may_use_avx512() ? kAvx512Kernels : may_use_avx2() ? kAvx2Kernels : kSse2Kernels;
  return found;
}

// The first of two passes is descending: it starts with what the previous layer left in the cache, and ends where the second starts.
enum Order { kAscending = 1, kDescending = -1 };

struct Shape {
  int64_t m, c, rows;  // rows of a block
  Shape(const at::Tensor &x) : m(x.numel() / x.size(1)), c(x.size(1)), rows(std::clamp<int64_t>(kBlock / c, 8, 256)) {}
  int64_t blocks() const { return (m + rows - 1) / rows; }

  // Runs f(block, offset of its partial sums).
  void each(Order order, c10::function_ref<void(Block, int64_t)> f) const {
    at::parallel_for(0, blocks(), kGrain, [&](int64_t begin, int64_t end) {
      for (int64_t b = order == kAscending ? begin : end - 1; b >= begin && b < end; b += order) {
        f({b * rows * c, std::min(rows, m - b * rows), c, std::clamp(b + order, begin, end - 1) * rows * c}, 2 * b * c);
      }
    });
  }

  // Runs a kernel that combines partial [blocks 2 C] into two vectors [C]. Threads divide the channels, in units whose results
  // fill cache lines of their own.
  at::Tensor combine(decltype(Kernels::combine_gradients) kernel, const at::Tensor &partial) const {
    constexpr int64_t kUnit = 32;
    at::Tensor both = at::empty({2, c}, at::kDouble);
    double *const to = both.data_ptr<double>();
    std::fill_n(to, 2 * c, 0.);
    at::parallel_for(0, at::divup(c, kUnit), at::divup(kBlock, kUnit * blocks()), [&](int64_t begin, int64_t end) {
      kernel({partial.const_data_ptr<float>(), m, rows, c}, begin * kUnit, std::min(c, end * kUnit), to, to + c);
    });
    return both;
  }
};

float *vector_of(const at::Tensor &t) { return t.defined() ? t.data_ptr<float>() : nullptr; }

// The rows of a tensor [4 C].
Channels channels_of(const at::Tensor &constants) {
  float *const first = vector_of(constants);
  const int64_t c = constants.size(1);
  return {first, first + c, first + 2 * c, first + 3 * c};
}

// The batch's mean and biased variance, [2 C] in float64.
at::Tensor statistics(const at::Tensor &x) {
  const Shape s(x);
  const at::Tensor partial = at::empty({s.blocks(), 2, s.c}, at::kFloat);
  float *const in = vector_of(x), *const sums = vector_of(partial);
  s.each(kDescending, [&](Block b, int64_t at) { kernels().sum_statistics(b, in, sums + at); });
  return s.combine(kernels().combine_statistics, partial);
}

// Fills in the constants of the channels; moves the running statistics when training.
void prepare(const at::Tensor &x, const mp_norm_rule &r, const Channels &a) {
  const int64_t c = x.size(1), m = x.numel() / c;
  const at::Tensor &running_mean = mp::tensor(r.mean), &running_var = mp::tensor(r.variance);
  const float *weight = vector_of(mp::tensor(r.weight)), *bias = vector_of(mp::tensor(r.bias));
  float *rm = vector_of(running_mean), *rv = vector_of(running_var);
  const at::Tensor moments = r.training ? statistics(x) : at::empty({2, c}, at::kDouble);
  double *const mean = moments.data_ptr<double>(), *const var = mean + c;
  for (int64_t i = 0; i < c; i++) {
    if (r.training) {
      const double unbiased = var[i] * static_cast<double>(m) / static_cast<double>(m - 1);
      rm[i] = static_cast<float>((1 - r.momentum) * rm[i] + r.momentum * mean[i]);
      rv[i] = static_cast<float>((1 - r.momentum) * rv[i] + r.momentum * unbiased);
    } else {
      mean[i] = rm[i], var[i] = rv[i];
    }
    const double invstd = 1 / std::sqrt(var[i] + r.eps), scale = invstd * weight[i];
    a.mean[i] = static_cast<float>(mean[i]), a.invstd[i] = static_cast<float>(invstd);
    a.scale[i] = static_cast<float>(scale), a.shift[i] = static_cast<float>(bias[i] - mean[i] * scale);
  }
  // The library's norm does not count this as a change of running_mean and running_var either, which it keeps for its backward pass: all
  // layers have theirs in one tensor, and some may be computed by it.
}

// The inputs are x, weight, bias and residual.
BackwardNode::Tensors backward(BackwardNode &node, const at::Tensor &dy, Tail tail, bool training) {
  constexpr auto kFormat = at::MemoryFormat::ChannelsLast;
  const at::Tensor x = node.saved(0), constants = node.saved(1), y = node.saved(2);
  const bool has_residual = tail == Tail::residual_relu, stores_g = tail != Tail::none && tail != Tail::relu;
  const bool of_x = node.needs_gradient(0), summed = node.needs_gradient(1) || node.needs_gradient(2) || (of_x && training);
  const Shape s(x);
  const Channels a = channels_of(constants);
  const at::Tensor writable = x.strides() == dy.strides() ? reuse_or_allocate(dy, kFormat) : at::empty_like(x);
  const at::Tensor &g = stores_g ? writable : dy, partial = summed ? at::empty({s.blocks(), 2, s.c}, at::kFloat) : at::Tensor();
  float *const in = vector_of(x), *const out = vector_of(y), *const back = vector_of(dy), *const slopes = vector_of(g), *const sums = vector_of(partial);
  if (stores_g || summed) {
    s.each(kDescending, [&](Block b, int64_t at) {
      if (stores_g) kernels().activation_gradient(b, tail, a, has_residual ? out : in, back, slopes);
      if (summed) kernels().sum_gradients(b, tail, a, in, slopes, sums + at);
    });
  }
  at::Tensor dx, dweight, dbias;
  std::vector<float> level(s.c), ratio(s.c);
  if (summed) {
    const at::Tensor totals = s.combine(kernels().combine_gradients, partial);
    const double *const sum = totals.const_data_ptr<double>(), *const product = sum + s.c, m = static_cast<double>(s.m);
    dweight = at::empty({s.c}, at::kFloat), dbias = at::empty({s.c}, at::kFloat);
    float *const of_weight = vector_of(dweight), *const of_bias = vector_of(dbias);
    for (int64_t i = 0; i < s.c; i++) {
      const double invstd = a.invstd[i];
      of_weight[i] = static_cast<float>(product[i] * invstd), of_bias[i] = static_cast<float>(sum[i]);
      level[i] = static_cast<float>(sum[i] / m), ratio[i] = static_cast<float>(product[i] * invstd * invstd / m);
    }
  }
  if (of_x) {
    dx = has_residual ? at::empty_like(x) : writable;
    float *const to = vector_of(dx);
    const Means means = training ? Means{level.data(), ratio.data()} : Means{};
    s.each(kAscending, [&](Block b, int64_t) { kernels().input_gradient(b, tail, a, means, in, slopes, to); });
  }
  return {dx, dweight, dbias, has_residual ? g : at::Tensor()};
}

// residual may be undefined.
at::Tensor forward(const at::Tensor &x, const at::Tensor &residual, const mp_norm_rule &r) {
  RECORD_FUNCTION("mp::fused_norm", c10::ArrayRef<const c10::IValue>{});
  const Shape s(x);
  const Tail tail = residual.defined() ? Tail::residual_relu : static_cast<Tail>(r.rectify);
  const at::Tensor constants = at::empty({4, s.c}, at::kFloat), y = at::empty_like(x);
  const Channels a = channels_of(constants);
  prepare(x, r, a);
  float *const in = vector_of(x), *const addend = vector_of(residual), *const out = vector_of(y);
  s.each(kAscending, [&](Block b, int64_t) { kernels().normalize(b, tail, a, in, addend, out); });
  const BackwardNode::Operation operation{"mp::fused_norm_backward", at::MemoryFormat::ChannelsLast, {x, tensor(r.weight), tensor(r.bias), residual},
                                          {x, constants, addend ? y : at::Tensor()}};
  BackwardNode::attach(y, operation, [tail, training = r.training](BackwardNode &node, const at::Tensor &dy) { return backward(node, dy, tail, training); });
  return y;
}

// Whether the kernels do what is asked. One row has no variance.
bool covered(const at::Tensor &x, const mp_norm_rule &r, const at::Tensor *residual) {
  if (!mp::plain_images(x) || (r.training && x.numel() == x.size(1))) return false;
  for (mp_tensor t : {r.weight, r.bias, r.mean, r.variance}) {
    const at::Tensor &v = mp::tensor(t);
    if (!mp::plain(v) || v.dim() != 1 || v.size(0) != x.size(1) || !v.is_contiguous()) return false;
  }
  return !residual || (r.rectify == 1 && mp::plain_images(*residual) && residual->sizes() == x.sizes());
}

}  // namespace
}  // namespace mp::norm

int mp_fused_norm(mp_tensor x, const mp_norm_rule *rule, mp_tensor residual, mp_tensor *y, char *err) {
  return mp::guard(err, [&] {
    const at::Tensor &input = mp::tensor(x);
    *y = nullptr;
    if (!mp::norm::covered(input, *rule, residual ? &mp::tensor(residual) : nullptr)) return;
    *y = mp::handle(mp::norm::forward(input, residual ? mp::tensor(residual) : at::Tensor(), *rule));
  });
}
