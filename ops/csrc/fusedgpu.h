// The interface between the fused GPU layers' autograd nodes (fusedgpu.cc) and their kernels (fusednorm.cu, layerscale.cu, maxpool.cu).
// Activations are channels last, so each is a matrix with one row per pixel, and are aligned to kVectorBytes.
#pragma once

#include <stdint.h>

#include <algorithm>

namespace mp::fused {

enum class DType { float32, bfloat16, float16 };

constexpr int kThreads = 256;     // per block, at most
constexpr int kVectorBytes = 16;  // the widest load of a thread
constexpr int kTileChannels = 128;
constexpr int kMaxChannels = 1 << 20;  // keeps the tiles within CUDA's limit on gridDim.y
constexpr int kMaxWindow = 15;         // a position in the window must fit in a byte

inline int64_t ceil_div(int64_t a, int64_t b) { return (a + b - 1) / b; }

// The number of adjacent channels that a thread loads at once.
inline int vector_width(DType dtype, int64_t channels) {
  const int widest = kVectorBytes / (dtype == DType::float32 ? 4 : 2);
  return channels % widest == 0 ? widest : 1;
}

// The division of a matrix among blocks. A block has lanes x depth threads and covers one chunk of rows and one tile of
// channels. It depends only on the shape and dtype, never on the GPU, and fixes the order of every sum.
struct Tiling {
  DType dtype;
  int64_t rows, channels;
  int64_t vectors;  // per row
  int64_t tiles, lanes, depth;
  int64_t chunk_rows, chunks;
};

// The blocks that a small matrix is spread over. It gets more than half as many, unless every thread is down to one row.
constexpr int64_t kSumSpread = 288;          // one or two per multiprocessor, because each chunk lengthens the final sum
constexpr int64_t kElementwiseSpread = 576;  // for kernels without sums, whose results do not depend on the tiling

inline Tiling make_tiling(DType dtype, int64_t rows, int64_t channels, int64_t spread) {
  constexpr int64_t kMaxBlocks = 1024, kRowsPerThread = 8, kWarp = 32;
  const int64_t width = vector_width(dtype, channels), vectors = channels / width;
  const int64_t tiles = ceil_div(vectors, std::min(kTileChannels / width, kWarp));
  const int64_t lanes = ceil_div(vectors, tiles), depth = kThreads / lanes;
  const auto rows_per_thread = [&](int64_t blocks) { return ceil_div(rows, depth * ceil_div(blocks, tiles)); };
  const int64_t chunk_rows = depth * std::clamp(kRowsPerThread, rows_per_thread(kMaxBlocks), rows_per_thread(spread));
  return {dtype, rows, channels, vectors, tiles, lanes, depth, chunk_rows, ceil_div(rows, chunk_rows)};
}

// The rows of the per-channel constants [kConstants C] that the forward pass saves: y = (x - mean) scale + bias.
enum Constant { kMean, kInvStd, kScale, kBias, kConstants };

enum class Activation { none, relu, silu };

struct NormForward {
  Tiling tiling;
  const void *x;
  const void *residual;  // may be null
  const float *weight, *bias;
  float *running_mean, *running_var;
  float momentum, eps;
  Activation activation;
  float *partial;  // workspace [chunks 2 C]; null in evaluation mode
  float *constants;
  bool has_constants;  // an earlier pass in evaluation mode has written them
  void *y;
  uint8_t *mask;  // [rows vectors], a bit per element that ReLU passes; may be null
};

struct NormBackward {
  Tiling tiling;
  const void *x;  // may be null in evaluation mode, unless partial or recomputed is set
  const void *dy;
  const void *dy_fork;  // a second gradient of y, which is added to dy; may be null
  const uint8_t *mask;  // may be null
  Activation recomputed;  // the activation whose derivative follows from x
  const float *constants;
  float *partial;  // workspace [chunks 2 C]; null if neither dweight, dbias nor means is needed
  float *dweight, *dbias;
  float *means;          // workspace [2 C]; null in evaluation mode
  void *dx, *dresidual;  // either may be null
};

// y = x scale + residual, with one scale per channel.
struct ScaleForward {
  Tiling tiling;
  const void *x, *residual;
  const float *scale;
  void *y;
};

struct ScaleBackward {
  Tiling tiling;
  const void *dy;
  const float *scale;
  void *dx;  // may be null
  // The remaining pointers are null unless the scale needs a gradient.
  const void *x;
  float *partial;  // workspace [chunks 2 C]
  float *dscale;
};

struct Pooling {
  DType dtype;
  int images, channels, height, width, out_height, out_width;
  int window, stride, padding;
};

}  // namespace mp::fused

// The launchers, found by dlsym. stream is a cudaStream_t of that GPU; a result other than 0 is a cudaError_t.
extern "C" {
int mp_cuda_norm_forward(const mp::fused::NormForward *args, int gpu, void *stream);
int mp_cuda_norm_backward(const mp::fused::NormBackward *args, int gpu, void *stream);
int mp_cuda_scale_forward(const mp::fused::ScaleForward *args, int gpu, void *stream);
int mp_cuda_scale_backward(const mp::fused::ScaleBackward *args, int gpu, void *stream);
// indices has y's shape and holds each maximum's position in its window. It may be null, and so may dy_fork.
int mp_cuda_max_pool_forward(const mp::fused::Pooling *shape, const void *x, void *y, uint8_t *indices, int gpu, void *stream);
int mp_cuda_max_pool_backward(const mp::fused::Pooling *shape, const void *dy, const void *dy_fork, const uint8_t *indices, void *dx, int gpu,
                              void *stream);
}
