// CUDA's language for one processor, as far as mp's own kernels use it: blocks run one after another, and each thread of a block is a fiber.
// The build writes kernel<<<grid, block, shared, stream>>>(...) as pretend::launch(...).
#pragma once

#include <math.h>
#include <stdint.h>
#include <string.h>

#include <algorithm>
#include <functional>
#include <type_traits>
#include <vector>

#include "../races.h"

// The real runtime's header first: in it these words are empty, or stand for what g++ does not know.
#include <cuda_runtime_api.h>
// Without __CUDACC__ these define the host's conversions.
#include <cuda_bf16.h>
#include <cuda_fp16.h>
#undef __host__
#undef __device__
#undef __global__
#undef __shared__
#undef __launch_bounds__
#define __host__
#define __device__
#define __global__ static
#define __shared__ static  // there is one block at a time
#define __launch_bounds__(...)
#define __CUDACC__ 1

using std::max;
using std::min;

// One kernel runs at a time, so that these are the process's.
extern uint3 threadIdx, blockIdx;
extern dim3 blockDim, gridDim;

namespace pretend {

// Waits until all threads of the block have come to a barrier of this kind.
void barrier(int kind);

// What threads of a warp hand each other.
extern uint64_t handed[1024];
extern int thread;

// Runs a kernel's body for every thread of every block, when the stream comes to it.
// bytes is the size of its operands, or 0 if they do not tell it.
void enqueue(const char *name, dim3 grid, dim3 block, cudaStream_t stream, int64_t bytes, std::vector<Access> accesses, std::function<void()> body);

// Fails where a kernel is given an address that a GPU cannot read.
bool reachable(const void *address);

void *host_address(const void *address);

// An argument as the kernel's body needs it here: pointers into a device's memory, also those in structures, become the host's.
template <class T>
T local(T value) {
  static_assert(std::is_trivially_copyable_v<T>);
  if constexpr (sizeof(T) >= sizeof(void *)) {
    void *words[sizeof(T) / sizeof(void *)];
    memcpy(words, &value, sizeof words);
    for (void *&w : words) w = host_address(w);
    memcpy(&value, words, sizeof words);
  }
  return value;
}

// Adds the memory that a kernel's argument may refer to. Only a Span tells its size, and a pointer in any other structure counts as written.
template <class T>
void add_argument_accesses(std::vector<Access> &accesses, const T &argument) {
  if constexpr (std::is_pointer_v<T>) {
    accesses.push_back({argument, kRestOfBlock, !std::is_const_v<std::remove_pointer_t<T>>});
  } else if constexpr (requires { argument.data; }) {
    accesses.push_back({argument.data, static_cast<size_t>(argument.bytes()), !std::is_const_v<std::remove_pointer_t<decltype(argument.data)>>});
  } else if constexpr (alignof(T) >= alignof(void *)) {
    void *words[sizeof(T) / sizeof(void *)];
    memcpy(words, &argument, sizeof words);
    for (void *word : words) accesses.push_back({word, kRestOfBlock, true});
  }
}

template <class Kernel, class... Arguments>
void launch(const char *name, dim3 grid, dim3 block, size_t, cudaStream_t stream, Kernel kernel, Arguments... arguments) {
  const auto check = [](auto a) {
    if constexpr (std::is_pointer_v<decltype(a)>) return a == nullptr || reachable(a);
    if constexpr (requires { a.data; }) return a.data == nullptr || reachable(a.data);
    return true;
  };
  const auto bytes = [](auto a) -> int64_t {
    if constexpr (requires { a.bytes(); }) return a.bytes();
    return 0;
  };
  if (!(check(arguments) && ...)) return;
  std::vector<Access> accesses;
  (add_argument_accesses(accesses, arguments), ...);
  enqueue(name, grid, block, stream, (bytes(arguments) + ...), std::move(accesses), [kernel, ... own = local(arguments)] { kernel(own...); });
}

}  // namespace pretend

inline void __syncthreads() { pretend::barrier(0); }

// Only the folded kernels use these. The simulator does not run them, but clang-tidy reads them with this header.
int __float_as_int(float f);
float __int_as_float(int bits);
float rsqrtf(float f);
int atomicMax(int *to, int value);
void __trap();

inline uint32_t __float_as_uint(float f) {
  uint32_t bits;
  memcpy(&bits, &f, sizeof bits);
  return bits;
}

template <class T>
T atomicAdd(T *to, T value) {
  const T before = *to;
  *to = before + value;
  return before;
}

template <class T>
T __shfl_down_sync(unsigned, T value, int by, int width = 32) {
  memcpy(&pretend::handed[pretend::thread], &value, sizeof value);
  pretend::barrier(1);
  const int from = pretend::thread % width + by < width ? pretend::thread + by : pretend::thread;
  memcpy(&value, &pretend::handed[from], sizeof value);
  pretend::barrier(2);
  return value;
}

inline uint32_t __reduce_max_sync(unsigned, uint32_t value) {
  pretend::handed[pretend::thread] = value;
  pretend::barrier(3);
  const uint64_t *warp = pretend::handed + pretend::thread / 32 * 32;
  value = static_cast<uint32_t>(*std::max_element(warp, warp + 32));
  pretend::barrier(4);
  return value;
}
