// Convolutions with constant weights as implicit matrix products, in bfloat16 or FP8, with the operations of foldedconv.h as their
// epilogue. A tile's rows are pixels, and its columns are channels of the result.
//
// Each block stays on its multiprocessor. One thread copies the operands of its tiles into a ring of stages in shared memory, and two
// warpgroups multiply them. These either share each tile, which copies less, or take turns, which hides the epilogue. Every sum has
// the same order in any tiling.
//
// A tile's pixels are copied once per tap, except in patches: there a product has 8 x 8 pixels, which are copied once with their
// border, and each tap of a 3 x 3 window reads them at another offset.
//
// The transpose of a strided convolution has stride^2 phases. Each computes every stride-th row and column, from its own taps.
#include <cuda_bf16.h>
#include <cuda_fp8.h>
#include <cuda_runtime.h>

#include <array>

#include "foldedconv.h"
#include "hopper.cuh"

namespace mp::folded {
namespace {

using namespace hopper;

constexpr int ceil_div(int a, int b) { return (a + b - 1) / b; }

constexpr int kBlockThreads = 3 * kWarpgroup;
constexpr int kMaxStages = 8, kAlignment = 1024, kRingBytes = 224 * 1024;
constexpr int kPatch = 8, kBorderedPatch = kPatch + 2, kPatchBytes = 13 * kAlignment;
// The stages' barriers also guard the patches, because a slot is reused after more taps than there are stages.
constexpr int kPatchSlots = 2;

struct Plan {
  CUtensorMap pixels, weights;
  Convolution c;
  int rows, columns;  // of the positions of one phase in an image
  int phases;         // per dimension
  int direction;      // in which the source moves from tap to tap
  int corner, step;   // position i reads the source from corner + i step on
  int tile_rows, row_tiles, column_tiles;
  int stages, pixel_slots, product_bytes;  // the last are of one product's pixels in a slot
  bool takes_turns, uses_patches;
};

#ifdef __CUDA_ARCH_FEAT_SM90_ALL

constexpr int kMaxStride = 2;

// The taps first, first + phases, ... of one dimension of the window. They read the source at shift, shift + direction, ...
struct Taps {
  int phase = 0, first = 0, count, shift;

  __device__ Taps(const Plan &p, int of_phase) : count(p.c.window), shift(p.c.is_backward ? p.c.padding - p.corner : 0) {
    if (p.phases == 1) return;
    phase = of_phase;
    first = (phase + p.c.padding) % kMaxStride;
    count = (p.c.window - first + 1) / kMaxStride;
    shift = (phase + p.c.padding - first) / kMaxStride - p.corner;
  }
};

struct Tile {
  int column, row;  // the first channel and position
  Taps vertical, horizontal;

  __device__ Tile(const Plan &p, int index, int columns)
      : column(index % p.column_tiles * columns),
        row(index / p.column_tiles % p.row_tiles * p.tile_rows),
        vertical(p, index / (p.column_tiles * p.row_tiles) / kMaxStride),
        horizontal(p, index / (p.column_tiles * p.row_tiles) % kMaxStride) {}
};

__device__ inline int count_tiles(const Plan &p) { return p.phases * p.phases * p.row_tiles * p.column_tiles; }

// Returns the column, row and image of a position.
__device__ inline int3 locate_position(const Plan &p, unsigned position) {
  const unsigned area = p.rows * p.columns, image = position / area, at = position - image * area;
  if (!p.uses_patches) return make_int3(at % p.columns, at / p.columns, image);
  const unsigned patch = at / kProductRows, across = p.columns / kPatch;
  return make_int3(patch % across * kPatch + at % kPatch, patch / across * kPatch + at / kPatch % kPatch, image);
}

// A position in a ring of buffers.
struct Ring {
  uint32_t memory, bytes;
  int size, index = 0;
  uint32_t parity = 0;

  __device__ uint32_t data() const { return memory + index * bytes; }
  __device__ void advance() {
    if (++index < size) return;
    index = 0;
    parity ^= 1;
  }
  __device__ void skip(int count) {
    parity ^= (index + count) / size & 1;
    index = (index + count) % size;
  }
};

// A stage has the weights of one tap for kRowBytes of channels, and its barriers also cover the pixels that are copied with it.
struct Stages {
  Ring weights, pixels;
  uint32_t barriers;

  __device__ uint32_t filled() const { return barriers + 16 * weights.index; }
  __device__ uint32_t emptied() const { return filled() + 8; }
};

__device__ void copy_tiles(const Plan &p, Stages stages, int tile_columns, int stage_channels) {
  const int products = p.tile_rows / kProductRows;
  const int pixel_bytes = (p.uses_patches ? products * kBorderedPatch * kBorderedPatch : p.tile_rows) * kRowBytes;
  for (int index = blockIdx.x; index < count_tiles(p); index += gridDim.x) {
    const Tile t(p, index, tile_columns);
    for (int channel = 0; channel < p.c.source_channels; channel += stage_channels) {
      const int3 first = locate_position(p, t.row);
      bool needs_pixels = true;
      for (int r = t.vertical.first, down = t.vertical.shift; r < p.c.window; r += p.phases, down += p.direction) {
        for (int s = t.horizontal.first, right = t.horizontal.shift; s < p.c.window; s += p.phases, right += p.direction) {
          await_phase(stages.emptied(), stages.weights.parity ^ 1);
          arrive_expecting(stages.filled(), stages.weights.bytes + (needs_pixels ? pixel_bytes : 0));
          copy_box(stages.weights.data(), p.weights, stages.filled(), {channel, r * p.c.window + s, t.column, 0});
          if (!p.uses_patches) {
            copy_pixels(stages.pixels.data(), p.pixels, stages.filled(), {channel, p.corner + first.x * p.step, p.corner + first.y * p.step, first.z}, right, down);
          } else if (needs_pixels) {
#pragma unroll 1
            for (int i = 0; i < products; i++) {
              const int3 at = locate_position(p, t.row + i * kProductRows);
              copy_box(stages.pixels.data() + i * kPatchBytes, p.pixels, stages.filled(), {channel, p.corner + at.x, p.corner + at.y, at.z});
            }
          }
          if (needs_pixels) stages.pixels.advance();
          needs_pixels = !p.uses_patches;
          stages.weights.advance();
        }
      }
    }
  }
}

// Eight adjacent channels.
struct alignas(16) Halves {
  __nv_bfloat162 pairs[4];
  __device__ float operator[](int k) const { return k % 2 ? __high2float(pairs[k / 2]) : __low2float(pairs[k / 2]); }
};
struct alignas(16) Floats {
  float values[8];
};

__device__ inline Halves load_halves(const void *from, uint32_t vector) {
  const uint4 bits = from ? static_cast<const uint4 *>(from)[vector] : uint4{};
  return reinterpret_cast<const Halves &>(bits);
}

__device__ inline Floats load_constants(const float *from, int channel, float absent) {
  if (from) return *reinterpret_cast<const Floats *>(from + channel);
  return {{absent, absent, absent, absent, absent, absent, absent, absent}};
}

__device__ inline void store_halves(void *to, uint32_t vector, const float (&v)[8]) {
  Halves rounded;
#pragma unroll
  for (int k = 0; k < 4; k++) rounded.pairs[k] = __floats2bfloat162_rn(v[2 * k], v[2 * k + 1]);
  static_cast<uint4 *>(to)[vector] = reinterpret_cast<const uint4 &>(rounded);
}

template <bool kBackward>
__device__ void store_fp8(void *to, uint32_t vector, const float (&v)[8]) {
  constexpr float kFactor = kBackward ? kGradientScale : kActivationScale;
  uint32_t pairs[4];
#pragma unroll
  for (int k = 0; k < 4; k++) pairs[k] = __nv_cvt_float2_to_fp8x2({kFactor * v[2 * k], kFactor * v[2 * k + 1]}, __NV_SATFINITE, kBackward ? __NV_E5M2 : __NV_E4M3);
  static_cast<uint2 *>(to)[vector] = {pairs[0] | pairs[1] << 16, pairs[2] | pairs[3] << 16};
}

__device__ inline void activate(const Convolution &c, uint32_t vector, float (&v)[8]) {
  if (c.activation == Activation::relu) {
    unsigned bits = 0;
#pragma unroll
    for (int k = 0; k < 8; k++) {
      bits |= v[k] <= 0 ? 0 : 1u << k;  // NaN passes, as in libtorch
      v[k] = v[k] <= 0 ? 0 : v[k];
    }
    if (c.gate) static_cast<uint8_t *>(c.gate)[vector] = bits;
  } else if (c.activation == Activation::silu) {
    float slope[8];
#pragma unroll
    for (int k = 0; k < 8; k++) {
      const float sigmoid = 0.5f * approximate_tanh(0.5f * v[k]) + 0.5f;
      v[k] *= sigmoid;
      slope[k] = sigmoid + v[k] * (1 - sigmoid);
    }
    if (c.gate) store_halves(c.gate, vector, slope);
  }
}

constexpr uint32_t kOutside = ~0u;

// Returns the index, in vectors of 8 channels, of a position's pixel in the result.
__device__ inline uint32_t find_pixel(const Plan &p, const Tile &t, int position) {
  const Convolution &c = p.c;
  if (position >= c.images * p.rows * p.columns) return kOutside;
  if (p.phases == 1 && !p.uses_patches) return position * (c.channels / 8);
  const int3 at = locate_position(p, position);
  const int x = at.x * p.phases + t.horizontal.phase, y = at.y * p.phases + t.vertical.phase;
  return x < c.width && y < c.height ? ((at.z * c.height + y) * c.width + x) * (c.channels / 8) : kOutside;
}

// Finishes the thread's 8 channels of one kChannelGroup, in two rows of one product. The rows of the weights are permuted so that these
// channels are adjacent.
template <bool kBackward, int kRows, class Sum>
__device__ void finish_channels(const Convolution &c, int channel, const uint32_t (&pixels)[kRows], const Sum &sum) {
  // All loads come first, so that their latencies overlap.
  Halves addends[kRows], bypasses[kRows], slopes[kRows];
  unsigned masks[kRows];
#pragma unroll
  for (int i = 0; i < kRows; i++) {
    const uint32_t vector = (pixels[i] == kOutside ? 0 : pixels[i]) + channel / 8;
    addends[i] = load_halves(c.addend, vector);
    if constexpr (kBackward) {
      bypasses[i] = load_halves(c.bypass, vector);
      slopes[i] = load_halves(c.activation == Activation::silu ? c.gate : nullptr, vector);
      masks[i] = c.activation == Activation::relu ? static_cast<const uint8_t *>(c.gate)[vector] : 0xFF;
    }
  }

  float v[kRows][8];
  const Floats scale = load_constants(c.scale, channel, 1), shift = load_constants(kBackward ? nullptr : c.shift, channel, 0);
#pragma unroll
  for (int i = 0; i < kRows * 8; i++) v[i / 8][i % 8] = sum(i / 8, i % 8) * scale.values[i % 8] + shift.values[i % 8] + addends[i / 8][i % 8];

  const Floats gain = load_constants(c.gain, channel, 1), offset = load_constants(kBackward ? nullptr : c.offset, channel, 0);
#pragma unroll
  for (int i = 0; i < kRows; i++) {
    if (pixels[i] == kOutside) continue;
    const uint32_t vector = pixels[i] + channel / 8;
    if constexpr (kBackward) {
#pragma unroll
      for (int k = 0; k < 8; k++) {
        const float gated = c.activation == Activation::silu ? v[i][k] * slopes[i][k] : masks[i] >> k & 1 ? v[i][k] : 0;
        v[i][k] = gated * gain.values[k] + bypasses[i][k];
      }
    } else {
      if (c.before) store_halves(c.before, vector, v[i]);
#pragma unroll
      for (int k = 0; k < 8; k++) v[i][k] = v[i][k] * gain.values[k] + offset.values[k];
      activate(c, vector, v[i]);
    }
    if (c.after) store_halves(c.after, vector, v[i]);
    if (c.after_fp8) store_fp8<kBackward>(c.after_fp8, vector, v[i]);
  }
}

// Starts to fetch what the epilogue reads, while the tile is multiplied.
template <int kColumns>
__device__ void prefetch_pixel(const Convolution &c, uint32_t pixel, int column) {
  const int channel = column + threadIdx.x % 4 * 64;  // the four threads of a row take a cache line each
  if (pixel == kOutside || channel >= min(c.channels, column + kColumns)) return;
  const uint32_t vector = pixel + channel / 8;
  if (c.addend) prefetch_to_l2(static_cast<const uint4 *>(c.addend) + vector);
  if (c.bypass) prefetch_to_l2(static_cast<const uint4 *>(c.bypass) + vector);
  if (c.is_backward && c.gate) prefetch_to_l2(static_cast<const char *>(c.gate) + size_t{vector} * (c.activation == Activation::silu ? 16 : 1));
}

template <Format kFormat, bool kBackward, int kProducts, int kColumns>
__device__ void multiply_tiles(const Plan &p, Stages stages, int warpgroup) {
  const int lane = threadIdx.x % 32, warp = threadIdx.x / 32 % 4;
  const int own_row = p.takes_turns ? 0 : warpgroup * kProducts * kProductRows;
  const int source_bytes = p.c.source_channels * (kFormat == Format::bf16 ? 2 : 1);
  const int chunks = (source_bytes + kRowBytes - 1) / kRowBytes;
  if (p.takes_turns && warpgroup == 1) pass_turn(warpgroup);

  for (int index = blockIdx.x, turn = 0; index < count_tiles(p); index += gridDim.x, turn ^= 1) {
    const Tile t(p, index, kColumns);
    const int taps = t.vertical.count * t.horizontal.count;
    if (p.takes_turns && turn != warpgroup) {
      stages.weights.skip(chunks * taps);
      stages.pixels.skip(p.uses_patches ? chunks : chunks * taps);
      continue;
    }
    uint32_t pixels[kProducts][2];
#pragma unroll
    for (int i = 0; i < 2 * kProducts; i++) {
      pixels[i / 2][i % 2] = find_pixel(p, t, t.row + own_row + i / 2 * kProductRows + 16 * warp + i % 2 * 8 + lane / 4);
      prefetch_pixel<kColumns>(p.c, pixels[i / 2][i % 2], t.column);
    }

    float sums[kProducts][kColumns / 2] = {};
    uint32_t in_use = 0;  // the barrier of the stage whose products are pending
    if (p.takes_turns) await_turn(warpgroup);
    pin_sums(sums);
    const auto multiply_taps = [&](int steps) {
#pragma unroll 1
      for (int tap = 0; tap < taps; tap++) {
        uint32_t start = stages.pixels.data() + own_row / kProductRows * p.product_bytes;
        if (p.uses_patches) {
          const int moved = kBackward ? 8 - tap : tap;
          start += (moved + moved / 3 * (kBorderedPatch - 3)) * kRowBytes;
        }
        const uint64_t a = describe_operand(start, p.uses_patches ? kBorderedPatch : 8), b = describe_operand(stages.weights.data(), 8);
        await_phase(stages.filled(), stages.weights.parity);
        begin_products();
#pragma unroll
        for (int i = 0; i < steps * kProducts; i++) {
          const int byte = i / kProducts * kStepBytes, product = i % kProducts;
          multiply<kFormat, kColumns>(sums[product], a + (product * p.product_bytes + byte) / 16, b + byte / 16);
        }
        commit_products();
        await_products<1>();
        if (in_use && lane == 0) arrive(in_use);
        in_use = stages.emptied();
        stages.weights.advance();
        if (!p.uses_patches || tap == taps - 1) stages.pixels.advance();
      }
    };
    // The last channels are padded with zeros, most of which need no product.
    int left = source_bytes;
    for (; left > 2 * kStepBytes; left -= kRowBytes) multiply_taps(4);
    if (left > kStepBytes) {
      multiply_taps(2);
    } else if (left > 0) {
      multiply_taps(1);
    }
    if (p.takes_turns) pass_turn(warpgroup);
    await_products<0>();
    pin_sums(sums);
    if (in_use && lane == 0) arrive(in_use);

#pragma unroll
    for (int group = 0; group < kColumns / kChannelGroup; group++) {
      const int channel = t.column + group * kChannelGroup + lane % 4 * 8;
      if (channel >= p.c.channels) break;
#pragma unroll
      for (int product = 0; product < kProducts; product++) {
        finish_channels<kBackward>(p.c, channel, pixels[product], [&](int row, int k) { return sums[product][16 * group + k / 2 * 4 + 2 * row + k % 2]; });
      }
    }
    __syncwarp();
  }
}

#endif

template <Format kFormat, bool kBackward, int kProducts, int kColumns>
__global__ void __launch_bounds__(kBlockThreads, 1) folded_convolution([[maybe_unused]] const __grid_constant__ Plan p) {
#ifdef __CUDA_ARCH_FEAT_SM90_ALL
  extern __shared__ uint8_t memory[];
  __shared__ uint64_t barriers[2 * kMaxStages];
  const auto address = [](void *pointer) { return static_cast<uint32_t>(__cvta_generic_to_shared(pointer)); };
  const Ring weights = {(address(memory) + kAlignment - 1) / kAlignment * kAlignment, kColumns * kRowBytes, p.stages};
  const Ring pixels = {weights.memory + weights.bytes * p.stages, static_cast<uint32_t>(p.tile_rows / kProductRows * p.product_bytes), p.pixel_slots};
  const Stages stages = {weights, pixels, address(barriers)};
  if (threadIdx.x < kMaxStages) {
    init_barrier(address(&barriers[2 * threadIdx.x]), 1);
    init_barrier(address(&barriers[2 * threadIdx.x + 1]), p.takes_turns ? 4 : 8);  // warps
    publish_barriers();
  }
  __syncthreads();
  await_previous_kernel();

  const int warpgroup = __shfl_sync(~0u, threadIdx.x / kWarpgroup, 0);  // tells the compiler that it is uniform
  if (warpgroup == 2) {
    asm volatile("setmaxnreg.dec.sync.aligned.u32 40;");
    if (threadIdx.x % kWarpgroup == 0) copy_tiles(p, stages, kColumns, kRowBytes / (kFormat == Format::bf16 ? 2 : 1));
  } else {
    asm volatile("setmaxnreg.inc.sync.aligned.u32 232;");
    multiply_tiles<kFormat, kBackward, kProducts, kColumns>(p, stages, warpgroup);
  }
#else
  __trap();
#endif
}

struct Shape {
  int products, columns;  // of a warpgroup
  bool takes_turns = false, uses_patches = false;

  int count_rows() const { return products * kProductRows * (takes_turns ? 1 : 2); }
};

using Kernel = void (*)(Plan);

template <Format kFormat, bool kBackward>
Kernel find_kernel(Shape s) {
  if (s.columns == 160) return folded_convolution<kFormat, kBackward, 2, 160>;
  if (s.columns == 128) return s.products == 2 ? folded_convolution<kFormat, kBackward, 2, 128> : folded_convolution<kFormat, kBackward, 1, 128>;
  return s.products == 2 ? folded_convolution<kFormat, kBackward, 2, 64> : folded_convolution<kFormat, kBackward, 1, 64>;
}

Kernel find_kernel(const Convolution &c, Shape s) {
  if (c.is_backward) return c.fp8 ? find_kernel<Format::e5m2, true>(s) : find_kernel<Format::bf16, true>(s);
  return c.fp8 ? find_kernel<Format::e4m3, false>(s) : find_kernel<Format::bf16, false>(s);
}

// Returns the shape that needs the fewest clock cycles by a rough model.
Shape choose_shape(const Plan &p, int multiprocessors) {
  const Convolution &c = p.c;
  const double bytes = 1.0 * c.window * c.window * c.source_channels * (c.fp8 ? 1 : 2) / (p.phases * p.phases);  // of a row's operand
  const auto estimate = [&](Shape s) {
    constexpr double kProductsPerCycle = 4096, kCopiedPerCycle = 45, kFinishedPerCycle = 4;  // products of bytes, bytes and elements
    const double rows = s.count_rows(), elements = rows * s.columns;
    const int tiles = p.phases * p.phases * ceil_div(c.images * p.rows * p.columns, s.count_rows()) * ceil_div(c.channels, s.columns);
    const double waves = ceil_div(tiles, multiprocessors), multiply = bytes * std::max(elements / kProductsPerCycle, (rows + s.columns) / kCopiedPerCycle);
    const double finish = elements / kFinishedPerCycle;
    return s.takes_turns ? waves * std::max(multiply, (multiply + finish) / 2) + std::min(multiply, finish) : waves * (multiply + finish / 2);
  };
  Shape best = {2, 160, false};
  for (const Shape s : {Shape{2, 160}, Shape{2, 128}, Shape{1, 128}, Shape{2, 64}, Shape{1, 64}}) {
    for (const bool takes_turns : {false, true}) {
      if (const Shape candidate = {s.products, s.columns, takes_turns}; estimate(candidate) < estimate(best)) best = candidate;
    }
  }
  best.uses_patches = c.window == 3 && c.stride == 1 && c.width % kPatch == 0;
  return best;
}

template <class F>
F *find_driver_function(const char *name) {
  void *function = nullptr;
  cudaGetDriverEntryPointByVersion(name, &function, 12000, cudaEnableDefault, nullptr);
  return reinterpret_cast<F *>(function);
}

// Describes the operands to the copy engine, and reports whether that succeeded.
bool encode_maps(Plan &p, int tile_columns) {
  static const auto encode_pixels = find_driver_function<decltype(cuTensorMapEncodeIm2col)>("cuTensorMapEncodeIm2col");
  static const auto encode_box = find_driver_function<decltype(cuTensorMapEncodeTiled)>("cuTensorMapEncodeTiled");
  if (!encode_pixels || !encode_box) return false;
  const Convolution &c = p.c;
  const auto type = c.fp8 ? CU_TENSOR_MAP_DATA_TYPE_UINT8 : CU_TENSOR_MAP_DATA_TYPE_BFLOAT16;
  const cuuint32_t element = c.fp8 ? 1 : 2, step = p.step;
  const cuuint64_t channels = c.source_channels, width = c.source_width, height = c.source_height, images = c.images, taps = cuuint64_t{1} * c.window * c.window;
  const cuuint64_t pixel = channels * element;

  const cuuint64_t source_sizes[] = {channels, width, height, images}, source_strides[] = {pixel, pixel * width, pixel * width * height};
  const auto find_upper = [&](int positions, int size) { return c.is_backward ? p.corner + positions - size : c.padding - (c.window - 1); };
  const int lower[] = {p.corner, p.corner}, upper[] = {find_upper(p.columns, c.source_width), find_upper(p.rows, c.source_height)};
  const cuuint32_t steps[] = {1, step, step, 1};
  const auto encode_boxes = [&](CUtensorMap *map, const void *data, const cuuint64_t *sizes, const cuuint64_t *strides, const std::array<cuuint32_t, 4> &box) {
    const cuuint32_t ones[] = {1, 1, 1, 1};
    return CUDA_SUCCESS == encode_box(map, type, 4, const_cast<void *>(data), sizes, strides, box.data(), ones, CU_TENSOR_MAP_INTERLEAVE_NONE, CU_TENSOR_MAP_SWIZZLE_128B,
                                      CU_TENSOR_MAP_L2_PROMOTION_L2_128B, CU_TENSOR_MAP_FLOAT_OOB_FILL_NONE);
  };
  const cuuint64_t rows = cuuint64_t{kChannelGroup} * ceil_div(c.channels, kChannelGroup);
  const cuuint64_t matrix_sizes[] = {channels, taps, rows, 1}, matrix_strides[] = {pixel, pixel * taps, pixel * taps * rows};
  if (!encode_boxes(&p.weights, c.matrix, matrix_sizes, matrix_strides, {kRowBytes / element, 1, static_cast<cuuint32_t>(tile_columns), 1})) return false;
  if (p.uses_patches) return encode_boxes(&p.pixels, c.source, source_sizes, source_strides, {kRowBytes / element, kBorderedPatch, kBorderedPatch, 1});

  const CUresult pixels = encode_pixels(&p.pixels, type, 4, const_cast<void *>(c.source), source_sizes, source_strides, lower, upper, kRowBytes / element, p.tile_rows, steps,
                                        CU_TENSOR_MAP_INTERLEAVE_NONE, CU_TENSOR_MAP_SWIZZLE_128B, CU_TENSOR_MAP_L2_PROMOTION_L2_128B, CU_TENSOR_MAP_FLOAT_OOB_FILL_NONE);
  // Drivers up to CUDA 13.1 set a bit that is wrong for tensors below 128 KiB. CUTLASS clears it too.
  int driver = 0;
  cudaDriverGetVersion(&driver);
  if (driver <= 13010 && source_strides[2] * images < 128 * 1024) p.pixels.opaque[1] &= ~(1ull << 21);
  return pixels == CUDA_SUCCESS;
}

cudaError_t launch_convolution(const Convolution &c, int gpu, cudaStream_t stream) {
  Plan p = {};
  p.c = c;
  p.phases = c.is_backward ? c.stride : 1;
  p.step = c.is_backward ? 1 : c.stride;
  p.direction = c.is_backward ? -1 : 1;
  p.corner = c.is_backward ? -((c.window - 1 - c.padding) / c.stride) : -c.padding;
  p.rows = ceil_div(c.height, p.phases);
  p.columns = ceil_div(c.width, p.phases);

  int multiprocessors = 0;
  if (const cudaError_t failed = cudaDeviceGetAttribute(&multiprocessors, cudaDevAttrMultiProcessorCount, gpu)) return failed;
  const Shape shape = choose_shape(p, multiprocessors);
  p.takes_turns = shape.takes_turns;
  p.uses_patches = shape.uses_patches;
  if (p.uses_patches) {
    p.rows = ceil_div(p.rows, kPatch) * kPatch;
    p.columns = ceil_div(p.columns, kPatch) * kPatch;
  }
  p.tile_rows = shape.count_rows();
  p.row_tiles = ceil_div(c.images * p.rows * p.columns, p.tile_rows);
  p.column_tiles = ceil_div(c.channels, shape.columns);
  p.product_bytes = p.uses_patches ? kPatchBytes : kProductRows * kRowBytes;
  const int slot_bytes = p.tile_rows / kProductRows * p.product_bytes, weight_bytes = shape.columns * kRowBytes;
  p.stages = std::min(kMaxStages, p.uses_patches ? (kRingBytes - kPatchSlots * slot_bytes) / weight_bytes : kRingBytes / (slot_bytes + weight_bytes));
  p.pixel_slots = p.uses_patches ? kPatchSlots : p.stages;
  if (c.window > 0 && !encode_maps(p, shape.columns)) return cudaErrorInvalidValue;

  const void *kernel = reinterpret_cast<const void *>(find_kernel(c, shape));
  constexpr int kSharedBytes = kRingBytes + kAlignment;
  if (const cudaError_t failed = cudaFuncSetAttribute(kernel, cudaFuncAttributeMaxDynamicSharedMemorySize, kSharedBytes)) return failed;
  cudaLaunchAttribute overlap = {};
  overlap.id = cudaLaunchAttributeProgrammaticStreamSerialization;
  overlap.val.programmaticStreamSerializationAllowed = 1;
  const int blocks = std::min(multiprocessors, p.phases * p.phases * p.row_tiles * p.column_tiles);
  const cudaLaunchConfig_t config = {dim3(blocks), dim3(kBlockThreads), kSharedBytes, stream, &overlap, 1};
  void *arguments[] = {&p};
  return cudaLaunchKernelExC(&config, kernel, arguments);
}

}  // namespace
}  // namespace mp::folded

int mp_cuda_can_convolve(int gpu) {
  // Only code for sm_90a has barriers.
  cudaFuncAttributes attributes = {};
  const void *kernel = reinterpret_cast<const void *>(mp::folded::find_kernel({}, {1, 64}));
  const bool is_loaded = cudaSetDevice(gpu) == cudaSuccess && cudaFuncGetAttributes(&attributes, kernel) == cudaSuccess;
  return is_loaded && attributes.sharedSizeBytes > 0;
}

int mp_cuda_convolve(const mp::folded::Convolution *args, int gpu, void *stream) {
  if (const cudaError_t failed = cudaSetDevice(gpu)) return failed;
  return mp::folded::launch_convolution(*args, gpu, static_cast<cudaStream_t>(stream));
}
