#include "graph.h"

#include <ATen/ops/empty.h>
#include <c10/core/CachingDeviceAllocator.h>
#include <c10/core/impl/VirtualGuardImpl.h>

#include <cstring>
#include <map>
#include <memory>

#include "cuda.h"
#include "guard.h"

struct mp_graph {
  c10::Device gpu;
  c10::Stream before;  // the calling thread's
  int64_t held = 0;    // bytes of the GPU before the recording
  void *recorded = nullptr;
};

namespace {

// The stream that is recorded: nothing else ever uses it, so that what cuBLAS keeps for a stream is the graphs' alone. Only a device's own thread
// records.
c10::Stream recording(c10::Device gpu) {
  thread_local std::map<int, c10::Stream> streams;
  auto found = streams.find(gpu.index());
  if (found == streams.end()) {
    found = streams.emplace(gpu.index(), c10::impl::VirtualGuardImpl(at::kCUDA).getStreamFromGlobalPool(gpu, false)).first;
  }
  return found->second;
}

// Throws where CUDA refuses something, without the words that stand for a GPU that fails.
void accepted(int refused, const char *what) { TORCH_CHECK(refused == 0, "cannot ", what, ": CUDA status ", refused); }

int64_t held_by(c10::Device gpu) { return c10::getDeviceAllocator(at::kCUDA)->getDeviceStats(gpu.index()).reserved_bytes[0].current; }

}  // namespace

int mp_graphs(void) { return mp::launcher<decltype(mp_cuda_graph_begin)>("mp_cuda_graph_begin") != nullptr; }

int mp_graph_begin(int gpu, const mp_graph *partner, mp_graph **graph, char *err) {
  return mp::guard(err, [&] {
    const c10::impl::VirtualGuardImpl cuda(at::kCUDA);
    const c10::Device device(at::kCUDA, static_cast<c10::DeviceIndex>(gpu));
    auto *begin = mp::launcher<decltype(mp_cuda_graph_begin)>("mp_cuda_graph_begin");
    TORCH_CHECK(begin, "libmpcuda.so is not loaded");
    c10::DeviceAllocator *allocator = c10::getDeviceAllocator(at::kCUDA);
    cuda.synchronizeDevice(device.index());
    allocator->emptyCache();
    std::unique_ptr<mp_graph> made(new mp_graph{device, cuda.getStream(device), held_by(device)});
    accepted(begin(allocator, gpu, recording(device).native_handle(), partner ? partner->recorded : nullptr, &made->recorded), "begin stream capture");
    cuda.exchangeStream(recording(device));
    *graph = made.release();
  });
}

int mp_graph_end(mp_graph *graph, int64_t *bytes, char *err) {
  return mp::guard(err, [&] {
    c10::impl::VirtualGuardImpl(at::kCUDA).exchangeStream(graph->before);
    accepted(mp::launcher<decltype(mp_cuda_graph_end)>("mp_cuda_graph_end")(graph->recorded), "instantiate the captured graph");
    *bytes = held_by(graph->gpu) - graph->held;
  });
}

int mp_graph_launch(mp_graph *graph, char *err) {
  return mp::guard(err, [&] {
    void *stream = c10::impl::VirtualGuardImpl(at::kCUDA).getStream(graph->gpu).native_handle();
    mp::launched(mp::launcher<decltype(mp_cuda_graph_launch)>("mp_cuda_graph_launch")(graph->recorded, stream), "launch a graph");
  });
}

void mp_graph_free(mp_graph *graph) {
  char nobody[MP_ERR];  // a GPU that fails says so to whoever computes on it
  const std::unique_ptr<mp_graph> own(graph);
  mp::guard(nobody, [&] { c10::impl::VirtualGuardImpl(at::kCUDA).synchronizeDevice(graph->gpu.index()); });
  mp::guard(nobody, [&] { mp::launcher<decltype(mp_cuda_graph_free)>("mp_cuda_graph_free")(graph->recorded); });
  mp::guard(nobody, [&] { c10::getDeviceAllocator(at::kCUDA)->emptyCache(); });
}

int mp_copy_up(mp_tensor to, const void *from, int64_t bytes, char *err) {
  return mp::guard(err, [&] {
    at::Tensor &there = mp::tensor(to);
    TORCH_CHECK(there.is_contiguous() && static_cast<int64_t>(there.nbytes()) == bytes, "copy ", bytes, " bytes into ", there.sizes());
    // Page-locked memory, which libtorch keeps and uses again only when the copy is done.
    at::Tensor here = at::empty(there.sizes(), there.options().device(at::kCPU).pinned_memory(true));
    std::memcpy(here.mutable_data_ptr(), from, here.nbytes());
    there.copy_(here, /*non_blocking=*/true);
  });
}
