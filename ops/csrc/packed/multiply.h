// The product of a matrix with packed weights. A strip of rows stays in the first cache, and a block of panels in the second.
#pragma once

#include <algorithm>

#include "activation.h"

namespace mp::packed {
namespace {

constexpr int kTileVectors = kLanes == 16 ? 4 : 2;  // per row of a tile, so that its sums fill three quarters of the registers
constexpr int64_t kTileColumns = kTileVectors * kLanes;
constexpr int64_t kWeightBlockBytes = 160 << 10;
constexpr int64_t kElementsPerCall = 3 << 10;  // inputs and outputs of the strips of a narrow layer that are computed in one call
// Prefetching the next strip's inputs slows down AMD processors with only AVX2 by up to a sixth.
constexpr bool kPrefetchesInputs = kLanes == 16;

// The arguments of the tiles of consecutive strips.
struct Tiles {
  Product product;
  float *y;
  const float *residual;  // may be null
  bool rectifies;         // applies ReLU
  int64_t ldy, strips, tiles_per_strip;
  int64_t last_lanes;  // of each row's last vector
  // The weights that will be needed next. A strip alone would have to wait for them, so every tile prefetches a part.
  const float *upcoming, *upcoming_end;
};

template <int kRows, int kVectors>
MP_ALWAYS_INLINE inline void multiply_strip(Tiles &t) {
  const int64_t k = t.product.k, lda = t.product.lda, ldy = t.ldy;
  for (int64_t column = 0; column < t.tiles_per_strip * kVectors * kLanes; column += kVectors * kLanes) {
    Vector sums[kRows][kVectors];
    MP_UNROLL_ALL
    for (int r = 0; r < kRows; r++) {
      MP_UNROLL_ALL
      for (int v = 0; v < kVectors; v++) {
        sums[r][v] = t.product.bias ? load(t.product.bias + column + v * kLanes) : broadcast(0);
        if (v * kLanes % kPanel != 0) continue;
        __builtin_prefetch(t.y + r * ldy + column + v * kLanes);
        if (t.residual) __builtin_prefetch(t.residual + r * ldy + column + v * kLanes);
      }
    }
    const float *a = t.product.a, *lower = a + 3 * lda, *b = t.product.panels + column * k;
    const auto accumulate = [&](int p) MP_ALWAYS_INLINE {
      // Otherwise g++ gives each of the loop's addresses a register of its own, and spills them.
      asm("" : "+r"(a), "+r"(lower), "+r"(b));
      Vector weights[kVectors];
      MP_UNROLL_ALL
      for (int v = 0; v < kVectors; v++) weights[v] = load(b + (v * kLanes / kPanel * k + p) * kPanel + v * kLanes % kPanel);
      MP_UNROLL_ALL
      for (int r = 0; r < kRows; r++) {
        const Vector x = broadcast((r < 3 ? a : lower)[r % 3 * lda + p]);
        MP_UNROLL_ALL
        for (int v = 0; v < kVectors; v++) add_product(sums[r][v], x, weights[v]);
      }
    };
    constexpr int kLinesPerTurn = (kVectors * kLanes + kPanel - 1) / kPanel;
    const bool prefetches = t.upcoming < t.upcoming_end;
    const float *upcoming = prefetches ? t.upcoming : b;
    const float *next_strip = a + std::max(kStrip * lda, kStreamAhead);
    const bool prefetches_any = prefetches || (kPrefetchesInputs && column == 0);
    for (int64_t turn = k / 4; turn > 0; turn--, a += 4, lower += 4, b += 4 * kPanel) {
      if (prefetches_any) {
        MP_UNROLL_ALL
        for (int line = 0; line < kLinesPerTurn; line++, upcoming += kPanel) prefetch(upcoming);
        if constexpr (kPrefetchesInputs) prefetch(next_strip), prefetch(next_strip + 2 * kStrip), next_strip += 4 * kStrip;
      }
      accumulate(0), accumulate(1), accumulate(2), accumulate(3);
    }
    for (int64_t rest = k % 4; rest > 0; rest--, a++, lower++, b += kPanel) accumulate(0);
    if (prefetches) t.upcoming = upcoming;
    float *const y = t.y + column;
    const int64_t last_lanes = t.last_lanes;
    const auto for_each_sum = [&](auto f) MP_ALWAYS_INLINE {
      int64_t row = 0;
      MP_UNROLL_ALL
      for (int r = 0; r < kRows; r++, row += ldy) {
        asm("" : "+r"(row));
        MP_UNROLL_ALL
        for (int v = 0; v < kVectors; v++) {
          const bool is_full = v < kVectors - 1 || (kLanes < 16 && last_lanes == kLanes);  // only AVX-512 has free masks
          is_full ? f(sums[r][v], FullVector{row + v * kLanes}) : f(sums[r][v], PartialVector{row + v * kLanes, last_lanes});
        }
      }
    };
    if (t.residual) for_each_sum([&](Vector &sum, auto lanes) MP_ALWAYS_INLINE { sum += lanes.load(t.residual + column); });
    if (t.rectifies) for_each_sum([](Vector &sum, auto) MP_ALWAYS_INLINE { sum = activate<Activation::relu>(sum).value; });
    for_each_sum([&](Vector sum, auto lanes) MP_ALWAYS_INLINE { lanes.store(y, sum); });
  }
}

template <int kRows, int kVectors>
[[gnu::noinline]] void multiply_tiles(Tiles &t) {
  for (; t.strips > 0; t.strips--) {
    multiply_strip<kRows, kVectors>(t);
    t.product.a += kRows * t.product.lda, t.y += kRows * t.ldy;
    if (t.residual) t.residual += kRows * t.ldy;
  }
}

// Calls the multiply_tiles for a number of rows and of vectors per row.
template <int kRows = kStrip, int kVectors = kTileVectors>
MP_ALWAYS_INLINE inline void dispatch_tiles(int64_t rows, int64_t vectors, Tiles &t) {
  if constexpr (kRows > 1) {
    if (rows < kRows) return dispatch_tiles<kRows - 1, kVectors>(rows, vectors, t);
  }
  if constexpr (kVectors > 1) {
    if (vectors < kVectors) return dispatch_tiles<kRows, kVectors - 1>(rows, vectors, t);
  }
  multiply_tiles<kRows, kVectors>(t);
}

inline void multiply(const Product &p, const Output &out, Block block) {
  const int64_t width = std::max<int64_t>(kWeightBlockBytes / (p.k * kTileColumns * 4), 1) * kTileColumns;
  Tiles t{};
  t.ldy = out.channels;
  t.rectifies = out.activation == Activation::relu && !out.slopes;
  const Output remaining{out.y, out.channels, nullptr, t.rectifies ? Activation::none : out.activation, out.slopes};
  for (int64_t first = 0; first < block.columns; first += width) {
    const int64_t columns = std::min(width, block.columns - first), full = columns / kTileColumns * kTileColumns;
    // What follows the last block is the weights of the next group or Winograd point, if anything.
    t.upcoming = p.panels + pad_to_panel(first + columns) * p.k;
    t.upcoming_end = t.upcoming + pad_to_panel(columns) * p.k;
    const int64_t max_strips = std::max<int64_t>(kElementsPerCall / (kStrip * (p.k + columns)), 1);
    for (int64_t row = 0, rows = 0, strips = 0; row < block.rows; row += strips * rows) {
      // The last two strips share their rows, since a strip of few rows waits for its own sums.
      const int64_t left = block.rows - row;
      rows = left > kStrip && left < 2 * kStrip ? (left + 1) / 2 : std::min(left, kStrip);
      strips = std::clamp<int64_t>(left / kStrip - 1, 1, max_strips);
      const auto run = [&](int64_t column, int64_t count, int64_t tile_columns) MP_ALWAYS_INLINE {
        const int64_t offset = (block.row + row) * out.channels + block.column + column, vectors = (tile_columns + kLanes - 1) / kLanes;
        t.product = {p.a + row * p.lda, p.lda, p.k, p.panels + column * p.k, p.bias ? p.bias + column : nullptr};
        t.y = out.y + offset, t.residual = out.residual ? out.residual + offset : nullptr;
        t.strips = strips, t.tiles_per_strip = count, t.last_lanes = tile_columns - (vectors - 1) * kLanes;
        dispatch_tiles(rows, vectors, t);
      };
      if (full > 0) run(first, full / kTileColumns, kTileColumns);
      if (full < columns) run(first + full, 1, columns - full);
      if (remaining.activation != Activation::none) finish(remaining, {block.row + row, strips * rows, block.column + first, columns});
    }
  }
}

}  // namespace
}  // namespace mp::packed
