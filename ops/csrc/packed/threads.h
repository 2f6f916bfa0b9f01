// Divides the work of the packed kernels among threads.
#pragma once

#include <ATen/Parallel.h>
#include <c10/util/FunctionRef.h>

#include <algorithm>
#include <atomic>
#include <vector>

#include "kernels.h"

namespace mp::packed {

constexpr int64_t kWorthAThread = 1 << 17;  // multiplications
constexpr int64_t kWorthAPiece = 1 << 19;   // multiplications

// at::parallel_for is a plain loop inside another.
inline int64_t count_available_threads() { return at::in_parallel_region() ? 1 : at::get_num_threads(); }

// Calls f(Range) on several threads, for count items that each cost so many multiplications.
inline void divide(int64_t count, int64_t cost, c10::function_ref<void(Range)> f) {
  at::parallel_for(0, count, at::divup(kWorthAThread, std::max<int64_t>(cost, 1)), [&](int64_t first, int64_t last) { f(Range{first, last}); });
}

// Like divide, but a thread that has finished its share takes over pieces of the others', since cores that are shared differ in speed.
// A piece has at least min_piece items.
inline void balance(int64_t count, int64_t cost, int64_t min_piece, c10::function_ref<void(Range)> f) {
  constexpr int64_t kMaxPiecesPerThread = 8;
  const int64_t threads = count_available_threads();
  const int64_t each = std::min(count / (threads * std::max(min_piece, at::divup(kWorthAPiece, cost))), kMaxPiecesPerThread), pieces = each * threads;
  if (threads == 1 || each < 2) return divide(count, cost, f);
  std::vector<std::atomic_flag> taken(pieces);
  const auto try_piece = [&](int64_t i) {
    if (taken[i].test_and_set(std::memory_order_relaxed)) return false;
    f(Range{i * count / pieces, (i + 1) * count / pieces});
    return true;
  };
  at::parallel_for(0, threads, 1, [&](int64_t first, int64_t last) {
    for (int64_t i = first * each; i < last * each; i++) try_piece(i);
    for (int64_t i = pieces; i > 0; i--) try_piece((last * each + i - 1) % pieces);
  });
}

}  // namespace mp::packed
