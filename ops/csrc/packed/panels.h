// Copies a matrix into the panels that the matrix products read.
#pragma once

#include <algorithm>

#include "kernels.h"
#include "simd.h"

namespace mp::packed {
namespace {

// Writes 4 elements of each of 8 rows as 4 rows of 8, kPanel apart.
MP_ALWAYS_INLINE inline void transpose_8x4(const float *from, int64_t ld, float *to) {
  __m256 rows[4];
  MP_UNROLL_ALL
  for (int i = 0; i < 4; i++) rows[i] = _mm256_loadu2_m128(from + (i + 4) * ld, from + i * ld);
  const __m256 a = _mm256_unpacklo_ps(rows[0], rows[1]), b = _mm256_unpacklo_ps(rows[2], rows[3]);
  const __m256 c = _mm256_unpackhi_ps(rows[0], rows[1]), d = _mm256_unpackhi_ps(rows[2], rows[3]);
  _mm256_storeu_ps(to, _mm256_shuffle_ps(a, b, 0x44));
  _mm256_storeu_ps(to + kPanel, _mm256_shuffle_ps(a, b, 0xee));
  _mm256_storeu_ps(to + 2 * kPanel, _mm256_shuffle_ps(c, d, 0x44));
  _mm256_storeu_ps(to + 3 * kPanel, _mm256_shuffle_ps(c, d, 0xee));
}

inline void pack_transposed(const float *from, int64_t ld, int64_t k, int64_t n, float *to) {
  if (n % kPanel != 0) std::memset(to + n / kPanel * kPanel * k, 0, k * kPanel * sizeof(float));
  for (int64_t j = 0; j < n; j += 8) {
    float *const columns = to + j / kPanel * kPanel * k + j % kPanel;
    const int64_t count = std::min<int64_t>(8, n - j);
    int64_t p = 0;
    for (; count == 8 && p + 4 <= k; p += 4) transpose_8x4(from + j * ld + p, ld, columns + p * kPanel);
    for (; p < k; p++) {
      for (int64_t i = 0; i < count; i++) columns[p * kPanel + i] = from[(j + i) * ld + p];
    }
  }
}

inline void pack_panels(product::Factor b, int64_t k, int64_t n, float *to) {
  if (b.transposed) return pack_transposed(b.data, b.ld, k, n, to);
  // Panels are often a power of two apart, and would evict one another if each got only one row at a time.
  constexpr int64_t kBand = 8;
  for (int64_t first = 0; first < k; first += kBand) {
    for (int64_t j = 0; j < n; j += kPanel) {
      for (int64_t p = first; p < std::min(k, first + kBand); p++) {
        const float *const row = b.data + p * b.ld + j;
        __builtin_prefetch(row + kBand * b.ld, 0, 2);
        MP_UNROLL_ALL
        for (int64_t i = 0; i < kPanel; i += kLanes) {
          store(to + j * k + p * kPanel + i, j + kPanel <= n ? load(row + i) : load_first(row + i, std::clamp<int64_t>(n - j - i, 0, kLanes)));
        }
      }
    }
  }
}

}  // namespace
}  // namespace mp::packed
