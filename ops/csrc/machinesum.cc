#include "machinesum.h"

#include <ATen/Functions.h>
#include <c10/core/StreamGuard.h>

#include <algorithm>
#include <cstring>
#include <vector>

#include "cuda.h"
#include "fixed.h"
#include "fixedterms.h"
#include "guard.h"

// All work is on one stream, so that the ranks issue their collectives in the same order and buckets can share a buffer.
struct mp_machine_sum {
  mp_nccl *comm;
  std::vector<mp_tensor> tensors;
  std::vector<int> shards;
  mp_fixed_format format;
  const mp_marks *marks;
  at::Tensor sum;
  mp_machine_layout layout;

  at::Tensor exponents{};       // uint8 [buckets, size, part blocks]
  at::Tensor integers{};        // int32 [size, part elements], of the current bucket
  at::Tensor stopped{};         // float64 [1], set by a non-finite value
  at::Tensor host_exponents{};  // pinned [buckets, part blocks]
  at::Tensor host_integers{};   // pinned [buckets, part elements]
  at::Tensor host_stopped{};    // pinned [1]
  at::Tensor host_tail{};       // pinned [MP_FIXED_BLOCK]

  mp::fixed::Terms terms() const { return {tensors.data(), shards.data(), static_cast<int>(tensors.size()), format}; }
  c10::Stream stream() const { return mp::fixed::sum_stream(sum.device()); }
  int64_t start_of(int64_t bucket) const { return std::min(sum.numel(), bucket * layout.bucket_blocks * MP_FIXED_BLOCK); }

  // Runs f with the stream as the current one. Successive calls may come from different threads.
  template <class F>
  void on_stream(const F &f) const {
    mp::take(sum.device());
    const c10::StreamGuard on(stream());
    f();
  }

  // Allocations may synchronize the device, so all of them precede the first collective.
  void allocate() {
    const int64_t bucket = layout.bucket_blocks * MP_FIXED_BLOCK, buckets = (sum.numel() + bucket - 1) / bucket;
    const int64_t part = layout.part_blocks * MP_FIXED_BLOCK;
    const auto pinned = at::TensorOptions().pinned_memory(true);
    host_exponents = at::empty({buckets, layout.part_blocks}, pinned.dtype(at::kByte));
    host_integers = at::empty({buckets, part}, pinned.dtype(at::kInt));
    host_stopped = at::empty({1}, pinned.dtype(at::kDouble));
    host_tail = at::empty({MP_FIXED_BLOCK}, pinned.dtype(at::kFloat));
    exponents = at::zeros({buckets, layout.size, layout.part_blocks}, sum.options().dtype(at::kByte));
    integers = at::empty({layout.size, part}, sum.options().dtype(at::kInt));
    stopped = at::zeros({1}, sum.options().dtype(at::kDouble));
  }

  // Enqueues the named function of cuda/collectives.cc on parts [size, n].
  void enqueue_collective(const char *name, const at::Tensor &parts) const {
    const int kind = parts.scalar_type() == at::kInt ? MP_NCCL_SUM_INT32 : MP_NCCL_MAX_UINT8;
    auto *collective = mp::launcher<decltype(mp_cuda_nccl_all_gather)>(name);
    TORCH_CHECK(collective, "libmpcuda.so lacks ", name);
    void *own = parts[layout.rank].mutable_data_ptr();
    char message[MP_ERR];
    TORCH_CHECK(collective(comm, kind, parts.mutable_data_ptr(), own, parts.size(1), stream().native_handle(), message) == MP_OK, message);
  }

  // Reduces parts over the ranks, waits until this rank's is in host, and returns its address.
  void *scatter(const at::Tensor &parts, const at::Tensor &host) const {
    enqueue_collective("mp_cuda_nccl_reduce_scatter", parts);
    host.copy_(parts[layout.rank], /*non_blocking=*/true);
    mp::fixed::await_collectives(comm, stream());
    return host.mutable_data_ptr();
  }

  // Enqueues the copy of every rank's host to parts.
  void gather(const at::Tensor &parts, const at::Tensor &host) const {
    parts[layout.rank].copy_(host, /*non_blocking=*/true);
    enqueue_collective("mp_cuda_nccl_all_gather", parts);
  }
};

int mp_machine_sum_new(mp_nccl *comm, const mp_tensor *terms, const int *shards, int n, mp_fixed_format format, const mp_marks *marks, mp_tensor sum,
                       mp_machine_layout layout, mp_machine_sum **made, char *err) {
  return mp::guard(err, [&] {
    mp_machine_sum s{comm, {terms, terms + n}, {shards, shards + n}, format, marks, mp::tensor(sum), layout};
    TORCH_CHECK(s.sum.is_cuda() && s.sum.dim() == 1 && s.sum.is_contiguous(), "NCCL cannot sum into ", s.sum.sizes(), " on ", s.sum.device());
    TORCH_CHECK(layout.bucket_blocks > 0 && layout.size * layout.part_blocks >= layout.bucket_blocks, "the ranks' parts do not cover a bucket");
    s.on_stream([&] { s.allocate(); });
    *made = new mp_machine_sum(std::move(s));
  });
}

void mp_machine_sum_free(mp_machine_sum *s) {
  char ignored[MP_ERR];  // A failed GPU returns its error from the next operation too.
  mp::guard(ignored, [&] {
    mp::take(s->sum.device());
    delete s;
  });
}

int mp_machine_sum_scatter_exponents(mp_machine_sum *s, int64_t bucket, void **part, char *err) {
  return mp::guard(err, [&] {
    mp::take(s->sum.device());
    mp::fixed::wait_until_final(s->start_of(bucket), s->marks, s->sum.device());
    s->on_stream([&] {
      const at::Tensor exponents = s->exponents[bucket];
      s->terms().enqueue_exponents(exponents.mutable_data_ptr<uint8_t>(), s->start_of(bucket), s->start_of(bucket + 1));
      *part = s->scatter(exponents, s->host_exponents[bucket]);
    });
  });
}

int mp_machine_sum_scatter_integers(mp_machine_sum *s, int64_t bucket, void **part, char *err) {
  return mp::guard(err, [&] {
    s->on_stream([&] {
      const at::Tensor exponents = s->exponents[bucket];
      const int64_t lo = s->start_of(bucket), hi = s->start_of(bucket + 1);
      const bool fills_bucket = !s->tensors.empty() && hi - lo == s->layout.bucket_blocks * MP_FIXED_BLOCK;
      if (!fills_bucket) s->integers.zero_();
      s->gather(exponents, s->host_exponents[bucket]);
      s->terms().enqueue_integers(s->integers.mutable_data_ptr<int32_t>(), exponents.const_data_ptr<uint8_t>(), lo, hi);
      *part = s->scatter(s->integers, s->host_integers[bucket]);
    });
  });
}

int mp_machine_sum_gather(mp_machine_sum *s, int64_t bucket, char *err) {
  return mp::guard(err, [&] {
    s->on_stream([&] {
      const int64_t lo = s->start_of(bucket), hi = s->start_of(bucket + 1);
      s->gather(s->integers, s->host_integers[bucket]);
      s->terms().enqueue_floats(s->sum, s->integers.const_data_ptr<int32_t>(), s->exponents[bucket].const_data_ptr<uint8_t>(), lo, hi,
                                s->stopped.mutable_data_ptr<double>());
    });
  });
}

int mp_machine_sum_finish(mp_machine_sum *s, float *tail, int64_t tail_length, int *finite, char *err) {
  return mp::guard(err, [&] {
    const at::Tensor host_tail = s->host_tail.narrow(0, 0, tail_length);
    s->on_stream([&] {
      host_tail.copy_(s->sum.slice(0, s->sum.numel() - tail_length), /*non_blocking=*/true);
      s->host_stopped.copy_(s->stopped, /*non_blocking=*/true);
      mp::fixed::await_collectives(s->comm, s->stream());
    });
    std::memcpy(tail, host_tail.const_data_ptr(), host_tail.nbytes());
    *finite = *s->host_stopped.const_data_ptr<double>() == 0;
  });
}
