// The parts of a fixed-point sum that the transports share. fixedvectors.cc defines them.
#pragma once

#include <ATen/core/Tensor.h>
#include <c10/core/Stream.h>

#include "collectives.h"

namespace mp::fixed {

// One worker's terms of a sum: float32 vectors and accumulators, on one device.
struct Terms {
  const mp_tensor *tensors;
  const int *shards;  // of each tensor; ignored for an accumulator
  int count;
  mp_fixed_format format;

  // These enqueue work on elements [lo, hi) on the current stream. The first raises exponents, and the second overwrites q if there is a term.
  void enqueue_exponents(uint8_t *exponents, int64_t lo, int64_t hi) const;
  void enqueue_integers(int32_t *q, const uint8_t *exponents, int64_t lo, int64_t hi) const;

  // Converts the sums q of these elements to floats in out, which may be the same memory. A non-finite one sets *stopped.
  void enqueue_floats(const at::Tensor &out, const int32_t *q, const uint8_t *exponents, int64_t lo, int64_t hi, double *stopped) const;

  // The first two into host memory, without our kernels.
  void compute_exponents(uint8_t *exponents, int64_t lo, int64_t hi) const;
  void compute_integers(int32_t *q, const uint8_t *exponents, int64_t lo, int64_t hi) const;
};

// Returns the stream on which a GPU sums, concurrently with its computation.
c10::Stream sum_stream(c10::Device gpu);

// Makes that stream wait until the elements from lo on are final. The current stream must be the one that computes.
void wait_until_final(int64_t lo, const mp_marks *marks, c10::Device gpu);

// Blocks until a stream with collectives is idle, and throws if the communicator fails or is aborted.
void await_collectives(mp_nccl *comm, c10::Stream stream);

}  // namespace mp::fixed
