// How the threads of a Tiling walk over a matrix and add up its columns.
#pragma once

#include "vectors.cuh"

namespace mp::fused {

// The kernels that add up the chunks have blocks of kFoldLanes channels x kFoldDepth chunks.
constexpr int kFoldLanes = 8, kFoldDepth = kThreads / kFoldLanes;

struct Pair {
  float first, second;
};

__device__ inline int64_t rows_in_chunk(const Tiling &t, int64_t chunk) {
  const int64_t left = t.rows - chunk * t.chunk_rows;
  return left < t.chunk_rows ? left : t.chunk_rows;
}

// A thread's vectors in the matrix: begin, begin + step, ... up to end. They all have the same channels.
struct Column {
  int64_t vector, begin, end, step;

  __device__ explicit Column(const Tiling &t) : vector(blockIdx.y * t.lanes + threadIdx.x), step(t.depth * t.vectors) {
    const int64_t first_row = blockIdx.x * t.chunk_rows;
    begin = (first_row + threadIdx.y) * t.vectors + vector;
    end = vector < t.vectors ? (first_row + rows_in_chunk(t, blockIdx.x)) * t.vectors : 0;
  }
  __device__ bool empty() const { return begin >= end; }
};

// One row of a per-channel table, for a thread's channels.
template <int N>
struct PerChannel {
  float values[N] = {};

  __device__ PerChannel(Span<const float> table, int row, const Tiling &t, const Column &column) {
    if (!table || column.empty()) return;
    for (int k = 0; k < N; k++) values[k] = table[row * t.channels + column.vector * N + k];
  }
  __device__ float operator[](int k) const { return values[k]; }
};

// Calls merge(pairs, stride) once per channel of the block, where pairs[y * stride] is the pair of the thread in row y, and writes
// its result to partial [chunks 2 C]. All threads of the block must call it.
template <int N, class Merge>
__device__ void reduce_block(const Tiling &t, const Pair (&own)[N], Span<float> partial, const Merge &merge) {
  __shared__ Pair pairs[kThreads * N];
  const int thread = static_cast<int>(threadIdx.y * blockDim.x + threadIdx.x), tile_channels = static_cast<int>(blockDim.x) * N;
  for (int k = 0; k < N; k++) pairs[thread * N + k] = own[k];
  __syncthreads();
  const int64_t channel = static_cast<int64_t>(blockIdx.y) * tile_channels + thread;
  if (thread >= tile_channels || channel >= t.channels) return;
  const Pair merged = merge(pairs + thread, tile_channels);
  const int64_t at = 2 * t.channels * blockIdx.x + channel;
  partial[at] = merged.first;
  partial[at + t.channels] = merged.second;
}

__device__ inline Pair sum_pairs(const Pair *pairs, int64_t stride, int64_t n) {
  Pair sum = {0, 0};
  for (int64_t y = 0; y < n; y++) {
    sum.first += pairs[y * stride].first;
    sum.second += pairs[y * stride].second;
  }
  return sum;
}

__device__ inline int64_t fold_channel() { return static_cast<int64_t>(blockIdx.x) * kFoldLanes + threadIdx.x; }

__device__ inline Pair load_partial(const Tiling &t, Span<const float> partial, int64_t chunk) {
  const int64_t at = 2 * t.channels * chunk + fold_channel();
  return {partial[at], partial[at + t.channels]};
}

// Returns the sum of a channel's pairs in the threads of row 0. All threads of the block must call it.
__device__ inline Pair fold_block(Pair own) {
  __shared__ Pair pairs[kThreads];
  pairs[threadIdx.y * kFoldLanes + threadIdx.x] = own;
  __syncthreads();
  return threadIdx.y == 0 ? sum_pairs(pairs + threadIdx.x, kFoldLanes, kFoldDepth) : own;
}

// Returns the sum of a channel's chunks in the threads of row 0. All threads of the block must call it.
__device__ inline Pair sum_chunks(const Tiling &t, Span<const float> partial) {
  Pair sums = {0, 0};
  for (int64_t chunk = threadIdx.y; fold_channel() < t.channels && chunk < t.chunks; chunk += kFoldDepth) {
    const Pair next = load_partial(t, partial, chunk);
    sums = {sums.first + next.first, sums.second + next.second};
  }
  return fold_block(sums);
}

inline dim3 dimensions(int64_t x, int64_t y) { return {static_cast<unsigned>(x), static_cast<unsigned>(y)}; }

// The launch configurations and operand sizes of a tiling.
struct Launch {
  dim3 grid, block, fold_grid, fold_block;
  int64_t vectors, partials, constants;

  explicit Launch(const Tiling &t)
      : grid(dimensions(t.chunks, t.tiles)),
        block(dimensions(t.lanes, t.depth)),
        fold_grid(dimensions(ceil_div(t.channels, kFoldLanes), 1)),
        fold_block(dimensions(kFoldLanes, kFoldDepth)),
        vectors(t.rows * t.vectors),
        partials(2 * t.chunks * t.channels),
        constants(kConstants * t.channels) {}
};

}  // namespace mp::fused
