// Fits pictures of any size into a square: the short side is scaled to that of the square, and the middle cut out.
#pragma once

#include <cstdint>
#include <optional>
#include <utility>
#include <vector>

#include "fitavx2.h"
#include "pixel.h"

namespace mpp {

// Which pixels of an axis a pixel of the square is made of, and their weights (22 bits), one after another.
struct Span {
  int first, count, weight;  // weight: where theirs begin
};

struct FitAxis {
  std::vector<Span> spans;
  std::vector<int32_t> weights;
  int longest = 1;  // span

  // length is the size of this axis, and other that of the other one. mirrored: for an axis that runs the other way.
  FitAxis(int length, int other, mpp_window window, bool mirrored);
};

// How a picture lies in its file: sideways with its width along the file's height, and mirrored along either axis of the file.
struct Lie {
  bool sideways, across, down;

  static Lie of(int orientation);  // Exif's, 1 to 8; all others are upright
};

// A picture on its way into a square, row by row from the top, so that it need not be in memory as a whole. It gives the pixels of
// Pillow's resize, which torchvision's Resize calls, to the bit: columns before rows (as it was until Pillow 13, which begins
// with what costs less), bytes between them, and weights that reach as far as the picture shrinks. Those are the columns and rows of the upright picture; the square lies as the file does.
class Fit {
 public:
  Fit(int width, int height, Lie lie, mpp_window window, uint8_t *rgb) : Fit(width, height, lie, window, window, rgb) {}
  // Resizes a region, whose axes are those of the file. take gets only the region's pixels.
  Fit(mpp_region region, Lie lie, uint8_t *rgb);

  // Takes the next row. May it read one byte beyond it? The last pixel of a picture has none.
  void take(const uint8_t *row, bool beyond);

  // Returns the first column that affects the result, and the one after the last.
  std::pair<int, int> find_used_columns() const;

 private:
  Fit(int width, int height, Lie lie, mpp_window across, mpp_window down, uint8_t *rgb);
  void resize_row(const uint8_t *row, uint8_t *to);
  void finish_rows();

  int width_, side_, new_height_;
  bool sideways_;
  uint8_t *rgb_;
  FitAxis across_, down_;
  int rows_ = 0, done_ = 0;  // rows taken, and written
  int64_t stride_;           // of the rows that are held
  // Rows that the next one of the square may need and room for their sum: of the square's width or, sideways, of the picture's. And a row with
  // a byte more.
  std::vector<uint8_t> held_, last_;
  std::optional<RowResizerAvx2> vector_across_;
};

}  // namespace mpp
