// How the CPU's side finds and calls the launchers of our CUDA library, which may not be there.
#pragma once

#include <ATen/core/Tensor.h>
#include <c10/core/impl/VirtualGuardImpl.h>
#include <dlfcn.h>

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

}  // namespace mp
