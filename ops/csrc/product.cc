// After Goto and van de Geijn, "Anatomy of High-Performance Matrix Multiplication", 2008: a block of b is copied so that it streams from the
// second cache, six rows of a stay in the first, and their products with 16 columns in twelve registers.
#include "product.h"

#include <immintrin.h>

#include <algorithm>
#include <array>
#include <cstring>
#include <memory>

#include "dispatch.h"
#include "packed/kernels.h"

#pragma GCC target("avx2,fma")

namespace mp::product {
namespace {

constexpr int64_t kR = kTileRows, kC = kTileColumns;
static_assert(kC == packed::kPanel);
constexpr int64_t kDepth = 256;  // products that are added before c is touched; results depend on it
constexpr int64_t kWidth = 192;  // columns of a block of b; twice as many with AVX-512, whose processors have a larger second cache
constexpr int64_t kHeight = 48;  // rows of a transposed a that are copied at a time: whole cache lines

struct alignas(64) Copies {
  float a[kHeight / kR][kDepth * kR + kC], b[2 * kWidth * kDepth];
};

// Copies a transposed a [m k] as panels [k kR].
void copy_rows(Factor a, int64_t m, int64_t k, Copies &to) {
  for (int64_t p = 0; p < k; p++) {
    const float *column = a.data + p * a.ld;
    for (int64_t i = 0; i < m; i += 16) __builtin_prefetch(column + 12 * a.ld + i);
    if (m == kHeight) {  // eight at a time: the next column overwrites the excess
#pragma GCC unroll 8
      for (int64_t i = 0; i < kHeight; i += kR) std::memcpy(to.a[i / kR] + p * kR, column + i, (i + kR < kHeight ? 8 : kR) * sizeof(float));
      continue;
    }
    for (int64_t i = 0; i < m / kR; i++) std::memcpy(to.a[i] + p * kR, column + i * kR, kR * sizeof(float));
    for (int64_t i = m / kR * kR; i < m; i++) to.a[m / kR][p * kR + i % kR] = column[i];
  }
}

// c [R kC] = a [R k] times a panel, plus c where add is set. a is a panel where copied is set.
template <int R, bool copied>
[[gnu::noinline]] void tile(const float *a, int64_t lda, const float *b, int64_t k, float *c, int64_t ldc, bool add) {
  __m256 left[R], right[R];
#pragma GCC unroll 6
  for (int r = 0; r < R; r++) left[r] = right[r] = _mm256_setzero_ps(), __builtin_prefetch(c + r * ldc + kC - 1);
#pragma GCC unroll 4
  for (int64_t p = 0; p < k; p++) {
    const __m256 b0 = _mm256_load_ps(b + p * kC), b1 = _mm256_load_ps(b + p * kC + 8);
#pragma GCC unroll 6
    for (int r = 0; r < R; r++) {
      const __m256 x = _mm256_set1_ps(copied ? a[p * kR + r] : a[r * lda + p]);
      left[r] = _mm256_fmadd_ps(x, b0, left[r]), right[r] = _mm256_fmadd_ps(x, b1, right[r]);
    }
  }
#pragma GCC unroll 6
  for (int r = 0; r < R; r++, c += ldc) {
    if (add) left[r] += _mm256_loadu_ps(c), right[r] += _mm256_loadu_ps(c + 8);
    _mm256_storeu_ps(c, left[r]), _mm256_storeu_ps(c + 8, right[r]);
  }
}

// The same bits with AVX-512, for the n columns of P panels at once.
template <int R, int P, bool copied>
[[gnu::noinline, gnu::target("avx512f")]] void wide_tile(const float *a, int64_t lda, const float *b, int64_t n, int64_t k, float *c, int64_t ldc, bool add) {
  __m512 sums[R * P];
#pragma GCC unroll 24
  for (int i = 0; i < R * P; i++) sums[i] = _mm512_setzero_ps(), __builtin_prefetch(c + i / P * ldc + i % P * kC);
#pragma GCC unroll 2
  for (int64_t p = 0; p < k; p++) {
#pragma GCC unroll 24
    for (int i = 0; i < R * P; i++) {
      const __m512 x = _mm512_set1_ps(copied ? a[p * kR + i / P] : a[i / P * lda + p]);
      sums[i] = _mm512_fmadd_ps(x, _mm512_load_ps(b + (i % P * k + p) * kC), sums[i]);
    }
  }
#pragma GCC unroll 24
  for (int i = 0; i < R * P; i++) {
    float *const to = c + i / P * ldc + i % P * kC;
    const __mmask16 lanes = i % P < P - 1 ? 0xffff : 0xffff >> (P * kC - n);
    _mm512_mask_storeu_ps(to, lanes, add ? sums[i] + _mm512_maskz_loadu_ps(lanes, to) : sums[i]);
  }
}

constexpr int64_t kWidePanels = 4;
template <int R, bool copied>
constexpr std::array kWideTiles{wide_tile<R, 1, copied>, wide_tile<R, 2, copied>, wide_tile<R, 3, copied>, wide_tile<R, 4, copied>};

// The same for m rows, at most kR, and all panels of n columns.
template <bool copied>
void strip(const float *a, int64_t lda, const float *b, int64_t m, int64_t n, int64_t k, float *c, int64_t ldc, bool add) {
  static constexpr decltype(&tile<1, copied>) tiles[] = {tile<1, copied>, tile<2, copied>, tile<3, copied>, tile<4, copied>, tile<5, copied>, tile<6, copied>};
  static constexpr std::array wide_tiles{kWideTiles<1, copied>, kWideTiles<2, copied>, kWideTiles<3, copied>,
                                         kWideTiles<4, copied>, kWideTiles<5, copied>, kWideTiles<6, copied>};
  const bool wide = may_use_avx512();
  int64_t j = 0;
  while (wide ? j < n : j + kC <= n) {
    // A tile of one panel waits for its own sums, so five are split into three and two.
    const int64_t left = (n - j + kC - 1) / kC, panels = !wide ? 1 : left == kWidePanels + 1 ? kWidePanels - 1 : std::min(kWidePanels, left);
    for (int64_t r = j / kC; !copied && r < std::min(kR, j / kC + panels); r++) {  // a row of the next strip with each panel
      for (int64_t p = 0; p < k; p += 16) __builtin_prefetch(a + (kR + r) * lda + p);
    }
    if (wide) {
      wide_tiles[m - 1][panels - 1](a, lda, b + j * k, std::min(panels * kC, n - j), k, c + j, ldc, add);
    } else {
      tiles[m - 1](a, lda, b + j * k, k, c + j, ldc, add);
    }
    j += panels * kC;
  }
  if (j >= n) return;
  float edge[kR * kC];
  tiles[m - 1](a, lda, b + j * k, k, edge, kC, false);
  for (int64_t r = 0; r < m; r++) {
    for (int64_t i = j; i < n; i++) c[r * ldc + i] = add ? c[r * ldc + i] + edge[r * kC + i - j] : edge[r * kC + i - j];
  }
}

}  // namespace

void multiply(Factor a, Factor b, int64_t k, float *c, int64_t ldc, Block of, const Finish &finish, bool add) {
  thread_local const std::unique_ptr<Copies> own(new Copies);
  Copies &copies = *own;
  const int64_t bottom = of.row + of.rows, right = of.column + of.columns;
  const int64_t width = may_use_avx512() ? 2 * kWidth : kWidth;
  for (int64_t j = of.column; j < right; j += width) {
    const int64_t n = std::min(width, right - j);
    for (int64_t p = 0; p < k; p += kDepth) {
      const int64_t depth = std::min(kDepth, k - p);
      packed::find_kernels()->pack_panels(b.from(p, j), depth, n, copies.b);
      for (int64_t i = of.row; i < bottom; i += kR) {
        const int64_t m = std::min(kR, bottom - i), panel = (i - of.row) % kHeight / kR;
        if (a.transposed) {
          if (panel == 0) copy_rows(a.from(i, p), std::min(kHeight, bottom - i), depth, copies);
          strip<true>(copies.a[panel], 0, copies.b, m, n, depth, c + i * ldc + j, ldc, add || p > 0);
        } else {
          strip<false>(a.from(i, p).data, a.ld, copies.b, m, n, depth, c + i * ldc + j, ldc, add || p > 0);
        }
        if (finish && p + depth == k) finish({i, m, j, n});
      }
    }
  }
}

}  // namespace mp::product
