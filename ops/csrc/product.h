// Matrix products of float32 on one thread of a processor with AVX2 and FMA. On AMD's they are faster than the BLAS of libtorch.
// They use AVX-512 where dispatch.h allows it, and have the same bits on every processor.
#pragma once

#include <cstdint>
#include <functional>

namespace mp::product {

// A matrix row by row, ld elements from one row to the next; or, transposed, column by column.
struct Factor {
  const float *data;
  int64_t ld;
  bool transposed = false;

  Factor t() const { return {data, ld, !transposed}; }
  Factor from(int64_t row, int64_t column) const { return {data + (transposed ? column * ld + row : row * ld + column), ld, transposed}; }
};

// Rows and columns of a result.
struct Block {
  int64_t row, rows, column, columns;
};

// Is called once for every part of a result, while that is still in the processor's cache.
using Finish = std::function<void(Block)>;

// The part of a result that stays in registers. Multiples of it waste no time.
constexpr int64_t kTileRows = 6, kTileColumns = 16;

// Computes a block of c = a b, or with add of c += a b. c lies row by row; k, at least 1, is the number of a's columns. The bits of an element do not depend on the block.
void multiply(Factor a, Factor b, int64_t k, float *c, int64_t ldc, Block of, const Finish &finish = {}, bool add = false);

}  // namespace mp::product
