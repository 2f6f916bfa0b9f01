// warp.h's smooth_sample for whole rows of a warp that does not rotate: one pass down, one across. The sums are exact, so the bits are the same.
#pragma once

#include <algorithm>
#include <vector>

#include "warp.h"

namespace mpp {

class SmoothRows {
 public:
  // Forgets the previous image.
  void reset() { ends_.clear(); }

  // Row y of the output, size pixels. The record is already sharpened.
  void row(const Prepared &p, int side, int y, int size, uint8_t *rgb) {
    const mpp_warp &w = *p.warp;
    if (ends_.empty()) plan(w, side, size);
    const Filter down(w, w.map + 3);
    const int32_t v = mapped(0, 0, w.map[4], y, w.map[5]);
    columns_.assign(3 * (side + 1), 0);
    int32_t *const sums = columns_.data(), weights = 0;
    for (int at = down.first(v); at <= down.last(v); at++) {
      const int32_t weight = down.weight(at, v), line = within(w, side, at);
      const uint8_t *const from = p.record + 3 * side * std::min(line, side - 1);
      if (line < side) add(from, weight, 3 * side, sums);
      for (int x = line < side ? side : 0; x <= side; x++) add(w.fill, weight, 3, sums + 3 * x);
      weights += weight;
    }
    for (int x = 0, i = 0; x < size; x++) {
      int64_t sum[3] = {0, 0, 0}, across = 0;
      for (; i < ends_[x]; i++) {
        for (int c = 0; c < 3; c++) sum[c] += taps_[i].weight * sums[3 * taps_[i].column + c];
        across += taps_[i].weight;
      }
      for (int c = 0; c < 3; c++) rgb[3 * x + c] = static_cast<uint8_t>(averaged(sum[c], across * weights));
    }
  }

 private:
  struct Tap {
    int column;
    int64_t weight;
  };

  static void add(const uint8_t *__restrict from, int32_t weight, int n, int32_t *__restrict sums) {
    for (int i = 0; i < n; i++) sums[i] += weight * from[i];
  }

  // The row or column that source reads; side stands for the fill colour.
  static int within(const mpp_warp &w, int side, int at) {
    if (w.border == MPP_FILL && (at < 0 || at >= side)) return side;
    if (w.border == MPP_REFLECT) at = at < 0 ? -at : at >= side ? 2 * (side - 1) - at : at;
    return clamp(at, 0, side - 1);
  }

  void plan(const mpp_warp &w, int side, int size) {
    const Filter across(w, w.map);
    taps_.clear();
    for (int x = 0; x < size; x++) {
      const int32_t u = mapped(w.map[0], x, 0, 0, w.map[2]);
      for (int at = across.first(u); at <= across.last(u); at++) taps_.push_back({within(w, side, at), across.weight(at, u)});
      ends_.push_back(static_cast<int>(taps_.size()));
    }
  }

  std::vector<Tap> taps_;
  std::vector<int> ends_;         // of each output pixel's taps
  std::vector<int32_t> columns_;  // a row of the record after the pass down, then the fill colour
};

}  // namespace mpp
