// Randomness that is a function of a key and a position, never of a thread, a batch or a device.
#include "random.h"

#include <ATen/Parallel.h>
#include <ATen/ops/empty.h>
#include <ATen/ops/empty_like.h>

#include "cuda.h"
#include "guard.h"

namespace {

template <class T>
void draw_rows(const uint64_t *keys, const mp::Draw &shared, T *out, int64_t rows) {
  at::parallel_for(0, rows, 1, [&](int64_t begin, int64_t end) __attribute__((flatten)) {
    const mp::Draw draw = shared;  // a copy, which out cannot alias
    for (int64_t row = begin; row < end; row++) {
      const uint64_t key = draw.key(keys, row);
      for (int64_t i = 0; i < draw.inner; i++) out[row * draw.inner + i] = static_cast<T>(draw.value(key, i));
    }
  });
}

}  // namespace

int mp_random(mp_tensor like, mp_tensor keys, int kind, uint64_t layer, double p, mp_tensor *result, char *err) {
  return mp::guard(err, [&] {
    const at::Tensor &x = mp::tensor(like);
    at::Tensor k = mp::tensor(keys);
    TORCH_CHECK(k.scalar_type() == at::kLong && k.is_contiguous() && k.device() == x.device(), "keys must be int64 on ", x.device());
    const int64_t n = k.numel();
    TORCH_CHECK(n > 0 && x.dim() > 0 && x.size(0) > 0 && (kind == MP_MASK ? x.size(0) % n == 0 : x.size(0) == n), n, " keys for shape ", x.sizes());
    TORCH_CHECK(p >= 0 && p < 1, "probability ", p, " is not in [0, 1)");
    at::NoGradGuard no_grad;
    const mp::Draw draw{kind, layer, p, static_cast<float>(1.0 / (1.0 - p)), x.size(0) / n, x.numel() / x.size(0)};
    auto *launch = x.is_cuda() ? mp::launcher<decltype(mp_cuda_random)>("mp_cuda_random") : nullptr;
    if (!launch) k = k.cpu();
    const bool wide = x.scalar_type() == at::kDouble;
    const at::Tensor plain = at::empty(x.sizes(), k.options().dtype(wide ? at::kDouble : at::kFloat));
    const auto *from = reinterpret_cast<const uint64_t *>(k.const_data_ptr<int64_t>());
    if (launch) {
      mp::launched(launch(from, &draw, plain.mutable_data_ptr(), plain.numel(), wide, x.get_device(), mp::stream_of(x)), "launch random numbers");
    } else if (wide) {
      draw_rows(from, draw, plain.mutable_data_ptr<double>(), x.size(0));
    } else {
      draw_rows(from, draw, plain.mutable_data_ptr<float>(), x.size(0));
    }
    *result = mp::handle(kind == MP_MASK ? plain.to(x.options()) : at::empty_like(x).copy_(plain));
  });
}
