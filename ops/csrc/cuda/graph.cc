// Recording of a stream. at::cuda::CUDAGraph does the same, but leaves libtorch's allocator as it is during a capture when one fails, and then
// no memory can be given back any more.
#include "graph.h"

#include <c10/cuda/CUDACachingAllocator.h>
#include <cuda_runtime_api.h>

#include <atomic>
#include <memory>

namespace {

using Allocator = c10::cuda::CUDACachingAllocator::CUDAAllocator;

struct Graph {
  Allocator *allocator;
  c10::DeviceIndex gpu;
  cudaStream_t stream;
  c10::MempoolId_t pool;
  cudaGraphExec_t work = nullptr;
};

// libtorch counts its pools from 1.
c10::MempoolId_t next_pool() {
  static std::atomic<c10::CaptureId_t> last{1ull << 40};
  return {0, ++last};
}

}  // namespace

int mp_cuda_graph_begin(void *allocator, int gpu, void *stream, const void *partner, void **graph) {
  if (const cudaError_t failed = cudaSetDevice(gpu); failed != cudaSuccess) return failed;
  auto made = std::make_unique<Graph>(Graph{static_cast<Allocator *>(static_cast<c10::DeviceAllocator *>(allocator)), static_cast<c10::DeviceIndex>(gpu),
                                            static_cast<cudaStream_t>(stream), partner ? static_cast<const Graph *>(partner)->pool : next_pool()});
  // Before the capture: memory that another thread frees would ask the stream for an event.
  made->allocator->beginAllocateToPool(made->gpu, made->pool, [own = made->stream](cudaStream_t s) { return s == own; });
  // Other threads may go on with what only this one must not do.
  const cudaError_t failed = cudaStreamBeginCapture(made->stream, cudaStreamCaptureModeThreadLocal);
  if (failed == cudaSuccess) {
    *graph = made.release();
    return 0;
  }
  cudaGetLastError();
  made->allocator->endAllocateToPool(made->gpu, made->pool);
  made->allocator->releasePool(made->gpu, made->pool);
  return failed;
}

int mp_cuda_graph_event(void *event, void *stream) {
  return cudaEventRecordWithFlags(static_cast<cudaEvent_t>(event), static_cast<cudaStream_t>(stream), cudaEventRecordExternal);
}

int mp_cuda_graph_end(void *graph) {
  auto *g = static_cast<Graph *>(graph);
  cudaGraph_t recorded = nullptr;
  cudaError_t failed = cudaStreamEndCapture(g->stream, &recorded);
  g->allocator->endAllocateToPool(g->gpu, g->pool);
  if (failed == cudaSuccess) failed = cudaGraphInstantiateWithFlags(&g->work, recorded, 0);
  if (recorded) cudaGraphDestroy(recorded);
  if (failed != cudaSuccess) cudaGetLastError();  // it is told, and must not be taken for the next call's
  return failed;
}

int mp_cuda_graph_launch(void *graph, void *stream) { return cudaGraphLaunch(static_cast<Graph *>(graph)->work, static_cast<cudaStream_t>(stream)); }

void mp_cuda_graph_free(void *graph) {
  const std::unique_ptr<Graph> g(static_cast<Graph *>(graph));
  if (g->work) cudaGraphExecDestroy(g->work);
  g->allocator->releasePool(g->gpu, g->pool);
}
