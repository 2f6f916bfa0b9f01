// One GPU's part of a hierarchical all-reduce: the reduce-scatter and all-gather within its machine. See allreduce.Machine.
// The calls block and fail as mp_nccl_sum does.
#pragma once

#include "collectives.h"

#ifdef __cplusplus
extern "C" {
#endif

typedef struct mp_machine_sum mp_machine_sum;

typedef struct {
  int64_t rank, size;     // in the communicator
  int64_t bucket_blocks;  // blocks of a bucket
  int64_t part_blocks;    // blocks of a bucket that each rank copies to the host; size times this covers a bucket
} mp_machine_layout;

// Starts a sum (new) of n terms into the tensor sum. The terms and marks must outlive it.
int mp_machine_sum_new(mp_nccl *comm, const mp_tensor *terms, const int *shards, int n, mp_fixed_format format, const mp_marks *marks, mp_tensor sum,
                       mp_machine_layout layout, mp_machine_sum **made, char *err);
void mp_machine_sum_free(mp_machine_sum *s);

// These return this rank's part of a bucket in host memory (borrowed). The caller replaces it by the result over all machines.
int mp_machine_sum_scatter_exponents(mp_machine_sum *s, int64_t bucket, void **part, char *err);
int mp_machine_sum_scatter_integers(mp_machine_sum *s, int64_t bucket, void **part, char *err);

// Enqueues the all-gather of a bucket's integers and their conversion to floats.
int mp_machine_sum_gather(mp_machine_sum *s, int64_t bucket, char *err);

// Waits for all buckets, and copies the last tail_length elements of the sum to the host.
int mp_machine_sum_finish(mp_machine_sum *s, float *tail, int64_t tail_length, int *finite, char *err);

#ifdef __cplusplus
}
#endif
