#include "fitavx2.h"

#include <immintrin.h>

#include <algorithm>

#include "fit.h"

namespace mpp {
namespace {

constexpr int kLowBits = 11;

// The high and the low parts of two weights, each as two 16-bit numbers.
struct SplitWeights {
  int32_t high, low;
};

// Splits weights k and k + 1 of count. Those beyond are 0.
SplitWeights split_weights(const int32_t *weights, int k, int count) {
  const int32_t a = k < count ? weights[k] : 0;
  const int32_t b = k + 1 < count ? weights[k + 1] : 0;
  constexpr int32_t kMask = (1 << kLowBits) - 1;
  return {.high = ((a >> kLowBits) & 0xffff) | ((b >> kLowBits) << 16), .low = (a & kMask) | ((b & kMask) << 16)};
}

// Eight weighted sums.
struct Sums {
  __m256i high, low;
};

[[gnu::target("avx2")]] inline void add_taps(Sums &sums, __m256i taps, __m256i high, __m256i low) {
  sums.high = _mm256_add_epi32(sums.high, _mm256_madd_epi16(taps, high));
  sums.low = _mm256_add_epi32(sums.low, _mm256_madd_epi16(taps, low));
}

[[gnu::target("avx2")]] inline __m256i round_sums(const Sums &sums) {
  const __m256i total = _mm256_add_epi32(_mm256_slli_epi32(sums.high, kLowBits), sums.low);
  return _mm256_srai_epi32(_mm256_add_epi32(total, _mm256_set1_epi32(1 << (kWeightBits - 1))), kWeightBits);
}

[[gnu::target("avx2")]] inline __m256i load_vector(const void *from) { return _mm256_loadu_si256(static_cast<const __m256i *>(from)); }

// Returns the two pixels whose taps start at a and b. One load has the taps of two pairs.
[[gnu::target("avx2"), gnu::always_inline]] inline __m256i sum_two_pixels(const uint8_t *a, const uint8_t *b, const RowResizerAvx2::TapPair *weights,
                                                                          int pairs) {
  const __m256i first = _mm256_broadcastsi128_si256(_mm_setr_epi8(0, -1, 3, -1, 1, -1, 4, -1, 2, -1, 5, -1, -1, -1, -1, -1));
  const __m256i second = _mm256_broadcastsi128_si256(_mm_setr_epi8(6, -1, 9, -1, 7, -1, 10, -1, 8, -1, 11, -1, -1, -1, -1, -1));
  Sums sums{};
  for (int k = 0; k < pairs; k += 2, a += 12, b += 12) {
    const __m256i taps = _mm256_loadu2_m128i(reinterpret_cast<const __m128i *>(b), reinterpret_cast<const __m128i *>(a));
    add_taps(sums, _mm256_shuffle_epi8(taps, first), load_vector(weights[k].high), load_vector(weights[k].low));
    if (k + 1 < pairs) {
      add_taps(sums, _mm256_shuffle_epi8(taps, second), load_vector(weights[k + 1].high), load_vector(weights[k + 1].low));
    }
  }
  return round_sums(sums);
}

// kPairs, unless it is 0, is pairs as a constant, which unrolls the taps.
template <int kPairs>
[[gnu::target("avx2")]] void resize_row(const uint8_t *row, const std::vector<int32_t> &offsets, const RowResizerAvx2::TapPair *weights, int pairs,
                                        uint8_t *to) {
  pairs = kPairs > 0 ? kPairs : pairs;
  const __m128i compact = _mm_setr_epi8(0, 1, 2, 8, 9, 10, 4, 5, 6, 12, 13, 14, -1, -1, -1, -1);  // packing orders the pixels 0 2 1 3
  const int32_t *const end = offsets.data() + offsets.size();
  for (const int32_t *at = offsets.data(); at < end; at += 4, to += 12) {
    const __m256i left = sum_two_pixels(row + at[0], row + at[1], weights, pairs);
    weights += pairs;
    const __m256i words = _mm256_packs_epi32(left, sum_two_pixels(row + at[2], row + at[3], weights, pairs));
    weights += pairs;
    const __m128i bytes = _mm_packus_epi16(_mm256_castsi256_si128(words), _mm256_extracti128_si256(words, 1));
    _mm_storeu_si128(reinterpret_cast<__m128i *>(to), _mm_shuffle_epi8(bytes, compact));
  }
}

}  // namespace

[[gnu::target("avx2")]] void sum_rows_avx2(Ring ring, const int32_t *weights, uint8_t *to) {
  const uint8_t *rows[kMaxVectorTaps];
  SplitWeights split[kMaxVectorTaps / 2];
  for (int k = 0; k < ring.count; k += 2) {
    rows[k] = ring.rows + ((ring.first + k) % ring.length * ring.stride);
    rows[k + 1] = ring.rows + ((ring.first + k + 1) % ring.length * ring.stride);
    split[k / 2] = split_weights(weights, k, ring.count);
  }
  const __m256i zero = _mm256_setzero_si256();
  for (int64_t at = 0; at < ring.stride; at += 32) {
    Sums sums[4]{};
    for (int k = 0; k < ring.count; k += 2) {
      const __m256i high = _mm256_set1_epi32(split[k / 2].high);
      const __m256i low = _mm256_set1_epi32(split[k / 2].low);
      const __m256i left = _mm256_unpacklo_epi8(load_vector(rows[k] + at), load_vector(rows[k + 1] + at));
      const __m256i right = _mm256_unpackhi_epi8(load_vector(rows[k] + at), load_vector(rows[k + 1] + at));
      add_taps(sums[0], _mm256_unpacklo_epi8(left, zero), high, low);
      add_taps(sums[1], _mm256_unpackhi_epi8(left, zero), high, low);
      add_taps(sums[2], _mm256_unpacklo_epi8(right, zero), high, low);
      add_taps(sums[3], _mm256_unpackhi_epi8(right, zero), high, low);
    }
    const __m256i left = _mm256_packs_epi32(round_sums(sums[0]), round_sums(sums[1]));
    const __m256i right = _mm256_packs_epi32(round_sums(sums[2]), round_sums(sums[3]));
    _mm256_storeu_si256(reinterpret_cast<__m256i *>(to + at), _mm256_packus_epi16(left, right));
  }
}

RowResizerAvx2::RowResizerAvx2(const FitAxis &axis, int width)
    : width_(width), pairs_((axis.longest + 1) / 2), offsets_((axis.spans.size() + 3) / 4 * 4), weights_(offsets_.size() / 2 * pairs_),
      padded_((3 * static_cast<size_t>(width + kMaxVectorTaps)) + sizeof(__m128i)) {
  for (size_t i = 0; i < axis.spans.size(); i++) {
    const Span &span = axis.spans[i];
    offsets_[i] = 3 * span.first;
    for (int k = 0; k < pairs_; k++) {
      const SplitWeights split = split_weights(axis.weights.data() + span.weight, 2 * k, span.count);
      TapPair &pair = weights_[(i / 2 * pairs_) + k];
      std::fill_n(&pair.high[i % 2 * 4], 4, split.high);
      std::fill_n(&pair.low[i % 2 * 4], 4, split.low);
    }
  }
}

void RowResizerAvx2::resize(const uint8_t *row, uint8_t *to) {
  constexpr int kUnrolled = 5;
  static constexpr decltype(&resize_row<0>) kByPairs[kUnrolled] = {resize_row<0>, resize_row<1>, resize_row<2>, resize_row<3>, resize_row<4>};
  std::copy_n(row, 3 * static_cast<size_t>(width_), padded_.data());
  kByPairs[pairs_ < kUnrolled ? pairs_ : 0](padded_.data(), offsets_, weights_.data(), pairs_, to);
}

}  // namespace mpp
