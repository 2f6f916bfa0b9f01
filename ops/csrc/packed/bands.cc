#include "bands.h"

#include <cstring>
#include <utility>

#include "convolution.h"
#include "threads.h"

namespace mp::packed {
namespace {

constexpr int64_t kCachedElements = 32 << 10;  // of a band in all windows
constexpr int64_t kMinPixels = 48;             // of a band, which hide the time to read the weights

// The size of a pass's result.
struct Maps {
  int64_t height, width, channels;

  int64_t row_size() const { return width * channels; }
};

Maps describe_result(const Pass &pass) {
  const Shape &s = pass.shape;
  return pass.is_backward ? Maps{s.height, s.width, s.in} : Maps{s.out_height, s.out_width, s.out};
}

// Returns the rows that a pass reads for one row of its result. Neither bound decreases from row to row.
Range find_inputs(const Pass &pass, int64_t row) {
  const Shape &s = pass.shape;
  const int64_t height = describe_result(pass).height, input_height = pass.is_backward ? s.out_height : s.height;
  const auto locate = [&](int64_t input) { return row / height * input_height + std::clamp<int64_t>(input, 0, input_height); };
  if (pass.is_backward) {
    const int64_t padded = row % height + s.padding;
    return {locate((padded - s.kernel + s.stride) / s.stride), locate(padded / s.stride + 1)};
  }
  const int64_t top = row % height * s.stride - s.padding;
  return {locate(top), locate(top + s.kernel)};
}

// One thread's windows on the results of the passes.
class Windows {
 public:
  Windows(std::span<const Pass> passes, const float *x) : passes_(passes), x_(x), windows_(passes.size() - 1) {}

  // Computes rows of pass i, which must lie below those of the previous call.
  void compute(size_t i, Range rows, float *y) {
    const Pass &pass = passes_[i];
    pass.compute(i == 0 ? x_ : slide(i - 1, {find_inputs(pass, rows.first).first, find_inputs(pass, rows.last - 1).last}), rows, y);
  }

 private:
  struct Window {
    Buffer buffer;
    int64_t capacity = 0;  // in rows
    Range rows{0, 0};
  };

  // Moves the window of pass i down to some rows, and returns the address that row 0 would have.
  const float *slide(size_t i, Range rows) {
    Window &w = windows_[i];
    const int64_t size = describe_result(passes_[i]).row_size(), kept = std::max<int64_t>(w.rows.last - rows.first, 0);
    const float *const previous = w.buffer.data();
    Buffer outgrown;
    if (rows.last - rows.first > w.capacity) {
      w.capacity = rows.last - rows.first + passes_[i + 1].shape.kernel;  // a band at the top of an image reads fewer rows
      outgrown = std::exchange(w.buffer, Buffer(w.capacity * size));
    }
    if (kept > 0) std::memmove(w.buffer.data(), previous + (rows.first - w.rows.first) * size, kept * size * sizeof(float));
    w.rows = rows;
    float *const origin = w.buffer.data() - rows.first * size;
    if (rows.first + kept < rows.last) compute(i, {rows.first + kept, rows.last}, origin);
    return origin;
  }

  std::span<const Pass> passes_;
  const float *x_;
  std::vector<Window> windows_;
};

}  // namespace

void run_in_bands(std::span<const Pass> passes, const float *x, float *y) {
  const Maps result = describe_result(passes.back());
  int64_t per_row = 0;  // elements in the windows, for each row of the result
  for (const Pass &pass : passes.first(passes.size() - 1)) {
    const Maps maps = describe_result(pass);
    per_row += at::divup(maps.height * maps.row_size(), result.height);
  }
  per_row = std::max(per_row, result.row_size());
  int64_t band = std::max(kCachedElements / per_row, at::divup(kMinPixels, result.width));
  // Bands of entire images share no rows.
  if (3 * band >= 2 * result.height) band = std::max<int64_t>(band / result.height, 1) * result.height;
  // Each piece computes the rows above its first band again, so it has several bands.
  balance(passes.back().shape.images * result.height, 16 * per_row, 8 * band, [&](Range piece) {
    Windows windows(passes, x);
    for (int64_t row = piece.first; row < piece.last; row += band) windows.compute(passes.size() - 1, {row, std::min(piece.last, row + band)}, y);
  });
}

}  // namespace mp::packed
