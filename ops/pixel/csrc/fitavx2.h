// The two passes of Fit with AVX2. Each weight is split into two 16-bit parts, so that one multiply-add serves two taps.
// The sums are exact, so the pixels equal those of the plain loops.
#pragma once

#include <cstdint>
#include <vector>

namespace mpp {

struct FitAxis;

constexpr int kWeightBits = 22;
constexpr int kMaxVectorTaps = 64;  // bounds the tables of weights; longer spans use the plain loops

// Rows of stride bytes in a ring of length slots. count of them are summed, starting with number first.
struct Ring {
  const uint8_t *rows;
  int64_t stride;
  int length, first, count;
};

// Writes the weighted sum of up to kMaxVectorTaps rows, whose stride is a multiple of 32.
void sum_rows_avx2(Ring ring, const int32_t *weights, uint8_t *to);

// Resizes rows along an axis, four output pixels at a time.
class RowResizerAvx2 {
 public:
  static constexpr int kSpareOutput = 16;

  // Rows have width pixels, and no span of the axis is longer than kMaxVectorTaps.
  RowResizerAvx2(const FitAxis &axis, int width);

  // May write kSpareOutput bytes beyond the resized row.
  void resize(const uint8_t *row, uint8_t *to);

  // The weights of two taps, repeated for the channels, for one pixel in each half of a vector.
  struct alignas(32) TapPair {
    int32_t high[8], low[8];
  };

 private:
  int width_, pairs_;             // all spans are padded to pairs_ pairs of taps
  std::vector<int32_t> offsets_;  // of each output pixel's first tap, in bytes
  std::vector<TapPair> weights_;
  std::vector<uint8_t> padded_;  // a copy of the row, with room for the padded taps
};

}  // namespace mpp
