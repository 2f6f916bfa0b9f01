// Runs consecutive layers on one band of rows after the other, so that the maps between them never leave the cache. Each of these maps
// is stored only as a window that slides down the images. Rows are counted through all images.
#pragma once

#include <functional>
#include <span>

#include "kernels.h"

namespace mp::packed {

// Computes some rows of y on one thread. x and y point to row 0, even if only the rows in question are in memory.
using RowFunction = std::function<void(const float *x, Range rows, float *y)>;

struct Pass {
  Shape shape;
  bool is_backward;  // it computes the shape's input from its output
  RowFunction compute;
};

// Applies the passes to x in order, on all threads.
void run_in_bands(std::span<const Pass>, const float *x, float *y);

}  // namespace mp::packed
