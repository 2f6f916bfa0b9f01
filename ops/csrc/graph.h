// Graphs of a GPU's work: what one thread asks a GPU for is recorded once, and started again with one call.
//
// Recorded work does not run. Each launch runs it on the memory that it was recorded with, whatever that holds by then; only arguments that are
// numbers are those of the recording. Who records must not wait for the GPU, nor take host memory to or from it.
#pragma once

#include "ops.h"

#ifdef __cplusplus
extern "C" {
#endif

typedef struct mp_graph mp_graph;

// Whether our CUDA library is there, which records.
int mp_graphs(void);
// Records what the calling thread asks this GPU for from now on, the backward passes that it waits for included. Cached memory is given back first:
// a graph has memory of its own. mp_graph_end must follow, from the same thread, also where the recording failed.
// Unless partner is null, the graph shares that one's memory, so the two must run on one stream.
int mp_graph_begin(int gpu, const mp_graph *partner, mp_graph **graph, char *err);
// Ends the recording. After an error there is nothing to do with the graph but to free it. bytes is the memory that the graph holds.
int mp_graph_end(mp_graph *graph, int64_t *bytes, char *err);
// Asks the GPU for all of it, after what the calling thread has asked for before.
int mp_graph_launch(mp_graph *graph, char *err);
// Frees the graph once the GPU has finished, and gives its memory back.
void mp_graph_free(mp_graph *graph);

// Copies host memory into a tensor of a GPU. The memory may change at once, and nobody waits for the GPU.
int mp_copy_up(mp_tensor to, const void *from, int64_t bytes, char *err);

// The functions of cuda/graph.cc, found by dlsym: they see CUDA's types and libtorch's allocator, a c10::DeviceAllocator. A result other than 0 is
// a cudaError_t.
int mp_cuda_graph_begin(void *allocator, int gpu, void *stream, const void *partner, void **graph);
// Adds a node to the stream's capture that records the event in each launch, so that other streams can wait for a part of the graph.
int mp_cuda_graph_event(void *event, void *stream);
int mp_cuda_graph_end(void *graph);
int mp_cuda_graph_launch(void *graph, void *stream);
void mp_cuda_graph_free(void *graph);

#ifdef __cplusplus
}
#endif
