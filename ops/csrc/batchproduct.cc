// Batches of matrix products for the Newton-Schulz iteration, most of which are symmetric.
#include <ATen/record_function.h>

#include "cpu.h"
#include "gemm.h"
#include "guard.h"

namespace mp::batchproduct {
namespace {

constexpr int64_t kBand = 48;  // columns; a band computes its whole diagonal block, so narrow ones waste less

bool covers(const at::Tensor &t) { return plain(t) && t.dim() == 3 && t.numel() > 0 && !t.requires_grad() && (t.stride(2) == 1 || t.stride(1) == 1); }

product::Factor matrix(const at::Tensor &t, int64_t i) {
  const bool transposed = t.stride(2) != 1;
  return {t.const_data_ptr<float>() + i * t.stride(0), t.stride(transposed ? 2 : 1), transposed};
}

void symmetric(product::Factor a, product::Factor b, int64_t m, int64_t k, float *c) {
  const int64_t bands = at::divup(m, kBand);
  at::parallel_for(0, bands, 1, [&](int64_t begin, int64_t end) {
    for (int64_t task = begin; task < end; task++) {
      const int64_t first = kBand * (task % 2 ? bands - 1 - task / 2 : task / 2);  // long and short bands alternate, to balance the threads
      const int64_t last = std::min(first + kBand, m);
      product::multiply(a, b, k, c, m, {first, m - first, first, last - first});
      for (int64_t i = first; i < m; i++) {
        for (int64_t j = first; j < std::min(i, last); j++) c[j * m + i] = c[i * m + j];
      }
    }
  });
}

}  // namespace
}  // namespace mp::batchproduct

int mp_batch_product(mp_tensor a, mp_tensor b, int32_t symmetric, mp_tensor *c, char *err) {
  namespace own = mp::batchproduct;
  return mp::guard(err, [&] {
    const at::Tensor &left = mp::tensor(a), &right = mp::tensor(b);
    *c = nullptr;
    if (!mp::has_own_products() || !own::covers(left) || !own::covers(right) || left.size(0) != right.size(0) || left.size(2) != right.size(1)) return;
    const int64_t m = left.size(1), k = left.size(2), n = right.size(2);
    TORCH_CHECK(!symmetric || m == n, "a symmetric product must be square, got ", m, " x ", n);
    RECORD_FUNCTION("mp::batch_product", c10::ArrayRef<const c10::IValue>{});
    const at::Tensor out = at::empty({left.size(0), m, n}, left.options());
    for (int64_t i = 0; i < left.size(0); i++) {
      float *const to = out.mutable_data_ptr<float>() + i * m * n;
      if (symmetric) own::symmetric(own::matrix(left, i), own::matrix(right, i), m, k, to);
      else mp::multiply_together(own::matrix(left, i), own::matrix(right, i), m, n, k, to);
    }
    *c = mp::handle(out);
  });
}
