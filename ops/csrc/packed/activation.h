// Residual addition and activations, applied to a block of an Output, and their backward pass.
#pragma once

#include "kernels.h"
#include "simd.h"

namespace mp::packed {
namespace {

// Exponents are limited to this, so that later products are not subnormal, which is slow.
constexpr float kMaxExponent = 86;

// 2^t for |t| <= kMaxExponent, as 2^n times a minimax polynomial for 2^f, with |f| <= 1/2 and a relative error of 1e-7.
inline Vector exp2(Vector t) {
  constexpr float kRound = 0x1.8p23F;  // adding it leaves the nearest integer in the lowest bits
  const Vector rounded = t + kRound, f = t - (rounded - kRound);
  Vector series = fma(f, broadcast(0.00132647272F), broadcast(0.00967151281F));
  series = fma(series, f, broadcast(0.0555073374F));
  series = fma(series, f, broadcast(0.240222421F));
  series = fma(series, f, broadcast(0.693146978F));
  series = fma(series, f, broadcast(1));
  return reinterpret_cast<Vector>(reinterpret_cast<Integers>(series) + (reinterpret_cast<Integers>(rounded) << 23));
}

struct Activated {
  Vector value, slope;
};

template <Activation A>
MP_ALWAYS_INLINE inline Activated activate(Vector v) {
  const Vector zero = broadcast(0), one = broadcast(1);
  if constexpr (A == Activation::relu) {
    return {clamp_below(v, zero), zero};
  } else if constexpr (A == Activation::relu6) {
    return {clamp_above(clamp_below(v, zero), broadcast(6)), zero};
  } else if constexpr (A == Activation::silu) {
    const Vector t = clamp_above(clamp_below(v * -1.44269504F, broadcast(-kMaxExponent)), broadcast(kMaxExponent));
    const Vector sigmoid = one / (one + exp2(t)), y = v * sigmoid;
    return {y, fma(y, one - sigmoid, sigmoid)};
  } else if constexpr (A == Activation::gelu) {
    // The normal distribution by Abramowitz and Stegun, 26.2.17, within 7.5e-8.
    const Vector density = exp2(clamp_below(v * v * -0.72134752F, broadcast(-kMaxExponent))) * 0.39894228F;
    const auto magnitude = reinterpret_cast<Vector>(reinterpret_cast<Integers>(v) & 0x7fffffffU);
    const Vector t = one / fma(magnitude, broadcast(0.2316419F), one);
    Vector series = fma(t, broadcast(1.330274429F), broadcast(-1.821255978F));
    series = fma(series, t, broadcast(1.781477937F));
    series = fma(series, t, broadcast(-0.356563782F));
    series = fma(series, t, broadcast(0.319381530F));
    const Vector tail = series * (t * density), below = v < zero ? tail : one - tail;
    return {v * below, fma(v, density, below)};
  } else if constexpr (A == Activation::hardswish) {
    const Vector gate = clamp_above(clamp_below(v + 3.F, zero), broadcast(6)) * (1.F / 6);
    return {v * gate, v <= -3.F ? zero : v < 3.F ? fma(v, broadcast(1.F / 3), broadcast(.5F)) : one};
  } else {
    return {v, one};
  }
}

// The bits of a row, one LaneBits per vector. A bit is set where the derivative is 0.
inline LaneBits *slope_bits(const Output &of, int64_t row, int64_t column) {
  return static_cast<LaneBits *>(of.slopes) + (row * pad_to_panel(of.channels) + column) / kLanes;
}

template <Activation A, bool kStoresSlopes>
void finish_as(const Output &out, Block block) {
  const bool pads_rows = kStoresSlopes && has_binary_slope(A) && out.channels % kPanel != 0;
  const int64_t next_block = block.rows * out.channels;
  if (!pads_rows && block.columns == out.channels) block = {block.row, 1, 0, block.rows * block.columns};  // one long row
  for (int64_t row = block.row; row < block.row + block.rows; row++) {
    const int64_t offset = row * out.channels + block.column;
    float *const y = out.y + offset;
    const float *const residual = out.residual ? out.residual + offset : nullptr;
    LaneBits *bits = kStoresSlopes && has_binary_slope(A) ? slope_bits(out, row, block.column) : nullptr;
    float *const slopes = kStoresSlopes && !has_binary_slope(A) ? static_cast<float *>(out.slopes) + offset : nullptr;
    const auto read = [&](auto lanes) MP_ALWAYS_INLINE { return residual ? lanes.load(y) + lanes.load(residual) : lanes.load(y); };
    const auto write = [&](auto lanes, [[maybe_unused]] Vector v, Activated result) MP_ALWAYS_INLINE {
      prefetch(y + next_block + lanes.at);  // memory is idle during an activation
      lanes.store(y, result.value);
      if constexpr (!kStoresSlopes) {
        return;
      } else if constexpr (A == Activation::relu) {
        *bits++ = at_most(v, broadcast(0));
      } else if constexpr (A == Activation::relu6) {
        *bits++ = at_most(v, broadcast(0)) | at_most(broadcast(6), v);
      } else {
        prefetch(slopes + next_block + lanes.at);
        lanes.store(slopes, result.slope);
      }
    };
    // An activation is a long chain of dependent instructions, so several are computed side by side.
    constexpr int kTogether = 4;
    int64_t done = 0;
    for (; done + kTogether * kLanes <= block.columns; done += kTogether * kLanes) {
      Vector inputs[kTogether];
      Activated results[kTogether];
      MP_UNROLL_ALL
      for (int i = 0; i < kTogether; i++) inputs[i] = read(FullVector{done + i * kLanes});
      MP_UNROLL_ALL
      for (int i = 0; i < kTogether; i++) results[i] = activate<A>(inputs[i]);
      MP_UNROLL_ALL
      for (int i = 0; i < kTogether; i++) write(FullVector{done + i * kLanes}, inputs[i], results[i]);
    }
    for_each_vector(block.columns - done, [&](auto lanes) MP_ALWAYS_INLINE {
      lanes.at += done;
      const Vector v = read(lanes);
      write(lanes, v, activate<A>(v));
    });
  }
}

template <Activation A>
void finish_with(const Output &out, Block block) {
  out.slopes ? finish_as<A, true>(out, block) : finish_as<A, false>(out, block);
}

// Adds the residual to a block, and applies the activation.
inline void finish(const Output &out, Block block) {
  switch (out.activation) {
    case Activation::none: return out.residual ? finish_as<Activation::none, false>(out, block) : void();
    case Activation::relu: return finish_with<Activation::relu>(out, block);
    case Activation::relu6: return finish_with<Activation::relu6>(out, block);
    case Activation::silu: return finish_with<Activation::silu>(out, block);
    case Activation::gelu: return finish_with<Activation::gelu>(out, block);
    case Activation::hardswish: return finish_with<Activation::hardswish>(out, block);
  }
}

inline void apply_slopes(const Output &of, const float *dy, Range rows, float *g) {
  const int64_t channels = of.channels;
  if (!has_binary_slope(of.activation)) {
    const int64_t offset = rows.first * channels;
    const float *const slopes = static_cast<const float *>(of.slopes) + offset;
    for_each_vector((rows.last - rows.first) * channels, [&](auto lanes) MP_ALWAYS_INLINE {
      prefetch(dy + offset + lanes.at + kStreamAhead), prefetch(slopes + lanes.at + kStreamAhead);
      lanes.store(g + offset, lanes.load(dy + offset) * lanes.load(slopes));
    });
    return;
  }
  for (int64_t row = rows.first; row < rows.last; row++) {
    const LaneBits *bits = slope_bits(of, row, 0);
    for_each_vector(channels, [&](auto lanes) MP_ALWAYS_INLINE {
      prefetch(dy + row * channels + lanes.at + kStreamAhead);
      lanes.store(g + row * channels, zero_lanes(lanes.load(dy + row * channels), *bits++));
    });
  }
}

}  // namespace
}  // namespace mp::packed
