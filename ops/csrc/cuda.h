// How the CPU's side finds and calls the launchers of our CUDA library, which may not be there.
#pragma once

#include <ATen/core/Tensor.h>
#include <ATen/core/grad_mode.h>
#include <c10/core/impl/VirtualGuardImpl.h>
#include <dlfcn.h>

#include "fusedgpu.h"

namespace mp {

// Our CUDA library; null where it is not loaded, or does not run on the GPU.
extern void *own_cuda;

// The launcher of that name, null without our CUDA library.
template <class F>
F *launcher(const char *name) {
  return own_cuda ? reinterpret_cast<F *>(dlsym(own_cuda, name)) : nullptr;
}

// Throws what a launcher returned, where that is an error.
inline void launched(int error, const char *what) { TORCH_CHECK(error == 0, what, ": CUDA error ", error); }

// Makes a GPU the calling thread's, and leaves it so: a guard would go back to GPU 0, which takes memory there that others need.
inline void take(c10::Device gpu) { c10::impl::VirtualGuardImpl(at::kCUDA).setDevice(gpu); }

inline void *stream_of(const at::Tensor &x) { return c10::impl::VirtualGuardImpl(at::kCUDA).getStream(x.device()).native_handle(); }

// Calls a launcher on the current stream of the GPU that holds t.
template <class F, class... Arguments>
void launch(const char *name, const at::Tensor &t, Arguments... arguments) {
  F *function = launcher<F>(name);
  TORCH_CHECK(function, "libmpcuda.so has no ", name, ": run `make cuda`");
  launched(function(arguments..., t.get_device(), stream_of(t)), name);
}

// Returns t in the kernels' layout. A misaligned view is copied, because narrower loads would change the order of sums.
inline at::Tensor aligned(const at::Tensor &t, at::MemoryFormat format = at::MemoryFormat::ChannelsLast) {
  if (!t.defined()) return t;
  const at::NoGradGuard no_grad;
  const bool is_aligned = reinterpret_cast<uintptr_t>(t.const_data_ptr()) % fused::kVectorBytes == 0;
  return is_aligned && t.is_contiguous(format) ? t : t.clone(format);
}

}  // namespace mp
