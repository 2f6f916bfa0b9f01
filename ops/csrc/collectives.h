// The sum over shards between GPUs, with NCCL. The library is loaded at run time; only cuda/collectives.cc sees its types.
//
// Communicators are non-blocking, so they can be aborted at any time. Collectives are never captured in a CUDA graph: all ranks would have to
// capture and replay together, and ncclCommAbort blocks until such graphs are destroyed.
#pragma once

#include "ops.h"

#ifdef __cplusplus
extern "C" {
#endif

enum { MP_NCCL_ID = 128 };  // bytes of an ncclUniqueId
typedef struct mp_nccl mp_nccl;

// Loads libnccl and resolves every symbol. The version is as NCCL_VERSION makes it. This must succeed before the other calls.
int mp_nccl_load(int *version, char *err);
// Makes the ID of a new communicator, and starts to listen for its ranks.
int mp_nccl_id(char *id, char *err);
// Starts to initialise a communicator (new). mp_nccl_ready reports when that is complete.
int mp_nccl_init(const char *id, int rank, int size, int gpu, mp_nccl **comm, char *err);
int mp_nccl_ready(mp_nccl *comm, int *ready, char *err);
// Ends initialisation and collectives, which leave garbage, and fails every other call. From any thread; it may block for a second.
void mp_nccl_abort(mp_nccl *comm);
// After mp_nccl_abort, when no call is running.
void mp_nccl_free(mp_nccl *comm);

typedef struct {
  int32_t finite;  // every term and every sum
  double seconds;  // that the GPU spent on the sum
} mp_nccl_result;
// Sets sum to what allreduce.SumShards makes of all ranks' vectors, n of them here, and copies its last tail_length elements to the host. It runs on a
// stream of its own, bucket by bucket as marks report them final, and blocks until that is complete or fails. After an error, abort and synchronize
// the device. Success is local: the result is garbage if another rank aborted.
int mp_nccl_sum(mp_nccl *comm, const mp_tensor *vectors, const int *shards, int n, mp_fixed_format format, const mp_marks *marks, mp_tensor sum, float *tail, int64_t tail_length,
                mp_nccl_result *result, char *err);

// The functions of cuda/collectives.cc, found by dlsym. A collective returns once it is on the stream.
enum { MP_NCCL_MAX_UINT8, MP_NCCL_SUM_INT32 };
int mp_cuda_nccl_load(int *version, char *err);
int mp_cuda_nccl_id(char *id, char *err);
int mp_cuda_nccl_init(const char *id, int rank, int size, int gpu, mp_nccl **comm, char *err);
int mp_cuda_nccl_ready(mp_nccl *comm, int *ready, char *err);
int mp_cuda_nccl_all_reduce(mp_nccl *comm, int kind, void *data, int64_t n, void *stream, char *err);
// In place: all has n elements per rank, and own points to this rank's.
int mp_cuda_nccl_reduce_scatter(mp_nccl *comm, int kind, void *all, void *own, int64_t n, void *stream, char *err);
int mp_cuda_nccl_all_gather(mp_nccl *comm, int kind, void *all, void *own, int64_t n, void *stream, char *err);
void mp_cuda_nccl_abort(mp_nccl *comm);
void mp_cuda_nccl_free(mp_nccl *comm);

#ifdef __cplusplus
}
#endif
