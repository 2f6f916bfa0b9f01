// A faster replacement for libjpeg's Huffman decoder, for regions and windows of regular baseline JPEGs (ITU T.81, annex F.2.2).
#pragma once

#include <array>
#include <cstdint>
#include <cstdio>
#include <vector>

#include <jpeglib.h>

namespace mpp {

// The meaning of a code.
struct alignas(4) HuffmanSymbol {
  uint8_t bits;     // of the code and the coefficient after it; 0: no symbol
  uint8_t advance;  // to the coefficient's position in zigzag order
  uint16_t mask;    // of the coefficient's bits
};

struct HuffmanTable {
  static constexpr int kLookupBits = 10, kMaxLength = 16;

  void build(const JHUFF_TBL &stored, bool is_dc);
  // Finds a code that is too long for lookup at the top of bits.
  HuffmanSymbol search(uint64_t bits) const;

  std::array<HuffmanSymbol, 1 << kLookupBits> lookup;
  std::array<HuffmanSymbol, 256> symbols;  // in the order of their codes
  // By code length: one past the last code, and what turns a code into an index of symbols.
  std::array<int, kMaxLength + 1> end, offset;
};

// Decodes the minimum coded units (MCUs) of one scan. On anything irregular it calls libjpeg's error handler, and
// the caller must decode the file again without it. libjpeg alone thus decides what a damaged file means.
class HuffmanDecoder {
 public:
  // Takes over from libjpeg's decoder, if it supports the file. Call it after jpeg_crop_scanline, with the resulting first
  // column, for a single scan. The object must outlive the decoding.
  void install(j_decompress_ptr cinfo, JDIMENSION left);

 private:
  bool unstuff(jpeg_source_mgr &source);
  bool restart();
  [[gnu::target("bmi2")]] bool decode_mcu(const jpeg_decompress_struct &cinfo, JBLOCKROW *blocks);

  std::vector<uint8_t> data_;  // the scan without markers and stuffed bytes, then padding
  std::vector<size_t> ends_;   // of each restart interval in data_, in bits
  size_t position_ = 0;        // in bits
  size_t interval_ = 0;        // index into ends_
  JDIMENSION mcus_ = 0;        // decoded so far

  JDIMENSION first_column_ = 0, last_column_ = 0;  // the MCUs of a row whose coefficients are needed
  std::array<HuffmanTable, MAX_COMPS_IN_SCAN> dc_{}, ac_{};
  std::array<JCOEF, MAX_COMPS_IN_SCAN> last_dc_{};
};

}  // namespace mpp
