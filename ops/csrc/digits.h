// The arithmetic of one accumulator word, for the CPU and the GPU.
//
// Let R(j) be the sum of the quantized terms if the block's exponent rises by j more steps. The word holds the signed digits
// R(j) - 2^step R(j+1), which are small. Raising the exponent drops the lowest digits, and the others give R(j) exactly.
// Terms with offsets have more levels, to the last of which few shards contribute, so their digits differ in width.
#pragma once

#include "accumulator.h"
#include "fixed.h"

namespace mp::fixed {

struct Digits {
  int step;   // bits between two levels
  int count;  // levels at which a term can be nonzero
  int width;  // bits of a digit without offsets: step, and room for the sum over shards
  mp_quantizer format;
  uint64_t bias = 0;  // with offsets: added to a word, it makes every digit nonnegative

  MP_HOST_DEVICE explicit Digits(const mp_quantizer &f)
      : step(f.step), count(f.offset_shards ? f.digits : f.bits / f.step + 1), width(f.step + carry_bits(f)), format(f) {
    for (int j = 1; j <= f.digits; j++) bias |= uint64_t{1} << (f.digit_starts[j] - 1);
  }

  // Returns what level j of a term adds to a word, modulo 2^64. scaled is the term in units of level 0.
  MP_HOST_DEVICE uint64_t encode(float scaled, int j) const {
    const auto r = static_cast<uint64_t>(static_cast<int64_t>(integer(scaled, power(-j * step))));
    return j == 0 ? r : (r << (j * width)) - (r << ((j - 1) * width + step));
  }

  // The same for a term with an offset.
  MP_HOST_DEVICE uint64_t encode(float scaled, int j, int offset) const {
    const auto r = static_cast<uint64_t>(static_cast<int64_t>(offset_integer(scaled, offset, j * step)));
    return j == 0 ? r : (r << format.digit_starts[j]) - (r << (format.digit_starts[j - 1] + step));
  }

  // Returns digit j of a word of terms with offsets.
  MP_HOST_DEVICE int32_t offset_digit(int64_t word, int j) const {
    const uint32_t half = 1u << (format.digit_starts[j + 1] - format.digit_starts[j] - 1);
    return static_cast<int32_t>((static_cast<uint32_t>((word + bias) >> format.digit_starts[j]) & (2 * half - 1)) - half);
  }

  // Removes the n lowest digits.
  MP_HOST_DEVICE int64_t drop(int64_t word, int n) const {
    if (n >= count) return 0;
    if (!format.offset_shards) return drop_equal_digits(word, n);
    if (n == 0) return word;
    uint64_t rest = 0;
    for (int j = n; j < count; j++) rest += static_cast<uint64_t>(static_cast<int64_t>(offset_digit(word, j))) << format.digit_starts[j - n];
    return static_cast<int64_t>(rest);
  }

  MP_HOST_DEVICE int64_t drop_equal_digits(int64_t word, int n) const { return (word + ((int64_t{1} << (n * width)) >> 1)) >> (n * width); }

  // Returns what digit j adds to R(level), modulo 2^32.
  MP_HOST_DEVICE uint32_t decode(int64_t word, int j, int level) const {
    const int32_t digit = format.offset_shards ? offset_digit(word, j)
                                               : static_cast<int32_t>(static_cast<uint32_t>(drop_equal_digits(word, j)) << (32 - width)) >> (32 - width);
    return static_cast<uint32_t>(digit) << ((j - level) * step);
  }

  // Returns the level at which a block with the exponent `from` is read with the exponent `to`. It is count if nothing can be read, which
  // includes the garbage exponents of an aborted collective.
  MP_HOST_DEVICE int level(int from, int to) const {
    if (to == kNonFiniteExponent || to < from) return count;
    return (scale_of(static_cast<uint8_t>(from), 0) - scale_of(static_cast<uint8_t>(to), 0)) / step;
  }
};

// Returns the new word of an element x in a block that is not finite. before is the block's previous exponent.
MP_HOST_DEVICE inline int64_t mark_non_finite(int64_t word, int before, float x, int index) {
  if (before == kNonFiniteExponent && word != 0) return word;
  return isfinite(x) ? 0 : index + 1;
}

}  // namespace mp::fixed
