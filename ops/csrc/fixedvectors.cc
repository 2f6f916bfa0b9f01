// Shared-exponent fixed point of vectors where they are: on a GPU by our kernels, or without these, as on the CPU, by the loops of
// fixed.cc.
#include <ATen/Functions.h>
#include <ATen/Parallel.h>
#include <c10/core/StreamGuard.h>
#include <sched.h>

#include <algorithm>
#include <cmath>
#include <cstring>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <vector>

#include "accumulator.h"
#include "collectives.h"
#include "cuda.h"
#include "fixed.h"
#include "fixedterms.h"
#include "guard.h"
#include "marks.h"
#include "reading.h"

#define MP_CUDA(name) mp::launcher<decltype(name)>(#name)

namespace {

constexpr const char *kWhat = "launch fixed point";
constexpr uint8_t kNotFinite = 255;  // the exponent of infinity and of what is no number
constexpr int64_t kStride = 16 * MP_FIXED_BLOCK;  // elements of all vectors one after another: their sum stays in a cache

int64_t blocks(int64_t n) { return (n + MP_FIXED_BLOCK - 1) / MP_FIXED_BLOCK; }

const float *elements(const at::Tensor &v, int64_t lo, int64_t hi) {
  TORCH_CHECK(v.scalar_type() == at::kFloat && v.dim() == 1 && v.is_contiguous(), "expected a contiguous one-dimensional float32 tensor");
  TORCH_CHECK(lo >= 0 && lo <= hi && hi <= v.numel() && lo % MP_FIXED_BLOCK == 0, "elements ", lo, " to ", hi, " of ", v.numel());
  return v.const_data_ptr<float>() + lo;
}

// Elements with one format.
struct FixedPart {
  int64_t lo, hi;
  int64_t offset;  // of lo in the range that was split
  mp_quantizer format;
  int64_t length() const { return hi - lo; }
};

std::vector<FixedPart> split_by_format(mp_fixed_format format, int64_t lo, int64_t hi) {
  const int64_t middle = std::clamp(format.narrow_length, lo, hi);
  std::vector<FixedPart> parts;
  if (lo < middle) parts.push_back({lo, middle, 0, format.narrow});
  if (middle < hi) parts.push_back({middle, hi, middle - lo, format.wide});
  return parts;
}

bool is_accumulator(const at::Tensor &t) { return t.scalar_type() == at::kLong; }

// The part of a vector or an accumulator that holds elements lo to hi.
at::Tensor range_of(mp_tensor term, int64_t lo, int64_t hi) {
  const at::Tensor &t = mp::tensor(term);
  if (!is_accumulator(t)) return elements(t, lo, hi), t.slice(0, lo, hi);
  TORCH_CHECK(t.dim() == 2 && t.size(1) == MP_ACCUMULATOR_ROW && t.is_contiguous() && lo % MP_FIXED_BLOCK == 0, "expected an accumulator, got ", t.sizes());
  return t.narrow(0, lo / MP_FIXED_BLOCK, blocks(hi - lo));
}

// The streams of a GPU's part in sums, beside the one that computes: one for what leaves it and one for what comes back.
enum Way { kOut, kBack };
c10::Stream beside(c10::Device gpu, Way way = kOut) {
  static std::mutex mutex;
  static std::map<std::pair<int, Way>, c10::Stream> streams;
  const std::lock_guard<std::mutex> lock(mutex);
  auto found = streams.find({gpu.index(), way});
  if (found == streams.end()) {
    found = streams.emplace(std::pair(gpu.index(), way), c10::impl::VirtualGuardImpl(at::kCUDA).getStreamFromGlobalPool(gpu, true)).first;
  }
  return found->second;
}

// Lets a stream of sums wait until the elements from lo on are final.
void wait_for(int64_t lo, const mp_marks *marks, c10::Device gpu, Way way = kOut) {
  if (marks) {
    for (const auto &[from, event] : marks->written) {
      if (from <= lo) return event.block(beside(gpu, way));
    }
  }
  c10::Event all(at::kCUDA);
  all.record(c10::impl::VirtualGuardImpl(at::kCUDA).getStream(gpu));
  all.block(beside(gpu, way));
}

// Exponents on a GPU, copied on the current stream.
at::Tensor there(const uint8_t *exponents, int64_t n, c10::Device gpu) {
  const at::Tensor locked = at::empty({n}, at::TensorOptions().dtype(at::kByte).pinned_memory(true));
  std::memcpy(locked.mutable_data_ptr(), exponents, n);
  return locked.to(gpu, /*non_blocking=*/true);
}

// Copies to reading->here, which is page-locked, on the current stream.
void bring(const at::Tensor &from, mp_reading *reading) {
  reading->here.copy_(from, /*non_blocking=*/true);
  reading->arrived.emplace(at::kCUDA);
  reading->arrived->record(c10::impl::VirtualGuardImpl(at::kCUDA).getStream(from.device()));
}

// Enqueues the sum of elements lo to hi on the current stream. exponents has a zero for each block of the whole vector. The integers are stored
// in sum itself, which must be zero without terms. all_reduce(kind, data, count) combines the exponents, then the integers, with other GPUs';
// it is empty for a lone GPU.
void enqueue_sum(const mp::fixed::Terms &terms, int64_t lo, int64_t hi, const at::Tensor &sum, uint8_t *exponents, double *stopped,
                 const std::function<void(int, void *, int64_t)> &all_reduce) {
  float *out = const_cast<float *>(elements(sum, lo, hi));
  auto *q = reinterpret_cast<int32_t *>(out);
  uint8_t *e = exponents + lo / MP_FIXED_BLOCK;
  const int gpu = sum.get_device();
  void *stream = mp::stream_of(sum);
  for (int i = 0; i < terms.count; i++) TORCH_CHECK(mp::tensor(terms.tensors[i]).device() == sum.device(), "a vector is on another device");
  terms.enqueue_exponents(e, lo, hi);
  if (all_reduce) all_reduce(MP_NCCL_MAX_UINT8, e, blocks(hi - lo));
  terms.enqueue_integers(q, e, lo, hi);
  const int64_t narrow = std::clamp(terms.format.narrow_length, lo, hi) - lo;
  const int encoding = terms.format.narrow_encoding;
  const int64_t folded = encoding & MP_INT16 ? narrow : 0;
  if (all_reduce && folded < hi - lo) all_reduce(MP_NCCL_SUM_INT32, q + folded, hi - lo - folded);
  if (all_reduce && folded > 0) {  // NCCL has no int16
    mp::launched(MP_CUDA(mp_cuda_fixed_fold)(q, folded, /*unfold=*/0, gpu, stream), kWhat);
    all_reduce(MP_NCCL_SUM_INT32, q, folded / 2);
    mp::launched(MP_CUDA(mp_cuda_fixed_fold)(q, folded, /*unfold=*/1, gpu, stream), kWhat);
  }
  if (mp::fixed::rounds_result(encoding)) mp::launched(MP_CUDA(mp_cuda_fixed_round)(q, narrow, encoding, gpu, stream), kWhat);
  terms.enqueue_floats(sum, q, e, lo, hi, stopped);
}

void accumulate_part(const at::Tensor &to, const at::Tensor &from, int index, int shard, mp_quantizer format) {
  const int64_t n = from.numel();
  const int offset = mp::fixed::offset_of(format, shard);
  const int carry_bits = mp::fixed::carry_bits(format), word_bits = format.bits + 1 + (format.bits / format.step + 1) * carry_bits;
  const bool fits = offset != 0 ? format.digits > 0 && index + 1 < format.offset_shards : word_bits <= 64 && index + 1 < (1 << carry_bits);
  TORCH_CHECK(fits, "vector ", index, " does not fit in an accumulator of this format");
  TORCH_CHECK(to.device() == from.device(), "the accumulator is on another device");
  if (auto *launch = MP_CUDA(mp_cuda_accumulator_add); launch && !to.is_cpu()) {
    return mp::launched(launch(to.mutable_data_ptr<int64_t>(), from.const_data_ptr<float>(), n, index, offset, format, to.get_device(), mp::stream_of(to)), kWhat);
  }
  const at::Tensor host_to = to.cpu(), host_from = from.cpu();
  auto *rows = host_to.mutable_data_ptr<int64_t>();
  const auto *x = host_from.const_data_ptr<float>();
  at::parallel_for(0, blocks(n), /*grain_size=*/128, [&](int64_t first, int64_t end) {
    const int64_t lo = first * MP_FIXED_BLOCK;
    mp_accumulator_add(rows + first * MP_ACCUMULATOR_ROW, x + lo, std::min<int64_t>(n, end * MP_FIXED_BLOCK) - lo, index, offset, format);
  });
  if (!to.is_cpu()) to.copy_(host_to);
}

// Where NCCL's buckets start, in sixteenths of a vector. Each costs five launches. The last is small, because nothing overlaps it.
constexpr int kBucketStarts[] = {10, 4, 1, 0};

}  // namespace

void mp::fixed::Terms::enqueue_exponents(uint8_t *exponents, int64_t lo, int64_t hi) const {
  for (const FixedPart &p : split_by_format(format, lo, hi)) {
    auto *e = exponents + p.offset / MP_FIXED_BLOCK;
    for (int i = 0; i < count; i++) {
      const at::Tensor t = range_of(tensors[i], p.lo, p.hi);
      const int gpu = t.get_device();
      launched(is_accumulator(t) ? MP_CUDA(mp_cuda_accumulator_exponents)(e, t.const_data_ptr<int64_t>(), p.length(), gpu, stream_of(t))
                                 : MP_CUDA(mp_cuda_fixed_exponents)(e, t.const_data_ptr<float>(), p.length(), p.format.step, gpu, stream_of(t)),
               kWhat);
    }
  }
}

void mp::fixed::Terms::enqueue_integers(int32_t *q, const uint8_t *exponents, int64_t lo, int64_t hi) const {
  for (const FixedPart &p : split_by_format(format, lo, hi)) {
    auto *e = exponents + p.offset / MP_FIXED_BLOCK;
    for (int i = 0; i < count; i++) {
      const at::Tensor t = range_of(tensors[i], p.lo, p.hi);
      const int gpu = t.get_device();
      launched(is_accumulator(t) ? MP_CUDA(mp_cuda_accumulator_quantize)(q + p.offset, t.const_data_ptr<int64_t>(), e, p.length(), p.format, i > 0, gpu, stream_of(t))
                                 : MP_CUDA(mp_cuda_fixed_quantize)(q + p.offset, t.const_data_ptr<float>(), e, p.length(), p.format.bits, offset_of(p.format, shards[i]), i > 0, gpu, stream_of(t)),
               kWhat);
    }
  }
}

void mp::fixed::Terms::compute_exponents(uint8_t *exponents, int64_t lo, int64_t hi) const {
  for (const FixedPart &p : split_by_format(format, lo, hi)) {
    auto *e = exponents + p.offset / MP_FIXED_BLOCK;
    for (int i = 0; i < count; i++) {
      const at::Tensor t = range_of(tensors[i], p.lo, p.hi).cpu();
      is_accumulator(t) ? mp_accumulator_exponents(e, t.const_data_ptr<int64_t>(), p.length()) : mp_fixed_exponents(e, t.const_data_ptr<float>(), p.length());
    }
    for (int64_t b = 0; b < blocks(p.length()); b++) e[b] = round_up(e[b], p.format.step);
  }
}

void mp::fixed::Terms::compute_integers(int32_t *q, const uint8_t *exponents, int64_t lo, int64_t hi) const {
  for (const FixedPart &p : split_by_format(format, lo, hi)) {
    auto *e = exponents + p.offset / MP_FIXED_BLOCK;
    for (int i = 0; i < count; i++) {
      const at::Tensor t = range_of(tensors[i], p.lo, p.hi).cpu();
      is_accumulator(t) ? mp_accumulator_quantize(q + p.offset, t.const_data_ptr<int64_t>(), e, p.length(), p.format, i > 0)
                        : mp_fixed_quantize(q + p.offset, t.const_data_ptr<float>(), e, p.length(), p.format.bits, offset_of(p.format, shards[i]), i > 0);
    }
  }
}

void mp::fixed::Terms::enqueue_floats(const at::Tensor &out, const int32_t *q, const uint8_t *exponents, int64_t lo, int64_t hi, double *stopped) const {
  for (const FixedPart &p : split_by_format(format, lo, hi)) {
    launched(MP_CUDA(mp_cuda_fixed_dequantize)(out.mutable_data_ptr<float>() + p.lo, q + p.offset, exponents + p.offset / MP_FIXED_BLOCK, p.length(),
                                               p.format.bits, stopped, out.get_device(), stream_of(out)),
             kWhat);
  }
}

c10::Stream mp::fixed::sum_stream(c10::Device gpu) { return beside(gpu); }

void mp::fixed::wait_until_final(int64_t lo, const mp_marks *marks, c10::Device gpu) { wait_for(lo, marks, gpu); }

void mp::fixed::await_collectives(mp_nccl *comm, c10::Stream stream) {
  c10::Event done(at::kCUDA);
  done.record(stream);
  // A collective with a dead peer never completes, so poll. The state is read after the event: an abort completes the event too.
  for (bool complete = false; !complete; sched_yield()) {
    complete = done.query();
    int ready;
    char message[MP_ERR];
    TORCH_CHECK(mp_nccl_ready(comm, &ready, message) == MP_OK, message);
  }
  done.synchronize();  // returns at once, and makes the wait visible to profilers
}

int mp_accumulate(mp_tensor accumulator, mp_tensor vector, int index, int shard, mp_fixed_format format, char *err) {
  return mp::guard(err, [&] {
    for (const FixedPart &p : split_by_format(format, 0, mp::tensor(vector).numel())) {
      accumulate_part(range_of(accumulator, p.lo, p.hi), range_of(vector, p.lo, p.hi), index, shard, p.format);
    }
  });
}

int mp_fixed_begin_exponents(const mp_tensor *vectors, int n, int64_t lo, int64_t hi, const mp_marks *marks, mp_reading **exponents, char *err) {
  return mp::guard(err, [&] {
    const c10::Device device = mp::tensor(vectors[0]).device();
    auto made = std::make_unique<mp_reading>();
    mp::fixed::Terms terms{vectors, nullptr, n, {}};
    terms.format.wide.step = 1;  // the host rounds the exponents up
    auto *launch = MP_CUDA(mp_cuda_fixed_exponents);
    if (device.is_cpu() || !launch) {
      made->here = at::zeros({blocks(hi - lo)}, at::kByte);
      terms.compute_exponents(made->here.mutable_data_ptr<uint8_t>(), lo, hi);
    } else {
      mp::take(device);
      wait_for(lo, marks, device);
      const c10::StreamGuard on(beside(device));
      const at::Tensor there = at::zeros({blocks(hi - lo)}, at::TensorOptions().dtype(at::kByte).device(device));
      terms.enqueue_exponents(there.mutable_data_ptr<uint8_t>(), lo, hi);
      made->here = at::empty({blocks(hi - lo)}, at::TensorOptions().dtype(at::kByte).pinned_memory(true));
      bring(there, made.get());
    }
    *exponents = made.release();
  });
}

int mp_fixed_begin_integers(const mp_tensor *vectors, const int *shards, int n, int64_t lo, int64_t hi, const uint8_t *exponents, mp_fixed_format format, int32_t *into,
                            mp_reading **arrived, char *err) {
  return mp::guard(err, [&] {
    const c10::Device device = mp::tensor(vectors[0]).device();
    auto made = std::make_unique<mp_reading>();
    made->here = at::from_blob(into, {hi - lo}, at::kInt);
    const mp::fixed::Terms terms{vectors, shards, n, format};
    auto *launch = MP_CUDA(mp_cuda_fixed_quantize);
    if (device.is_cpu() || !launch) {
      for (int64_t from = lo; from < hi; from += kStride) {
        terms.compute_integers(into + (from - lo), exponents + (from - lo) / MP_FIXED_BLOCK, from, std::min(hi, from + kStride));
      }
    } else {
      mp::take(device);
      const c10::StreamGuard on(beside(device));
      const at::Tensor scales = there(exponents, blocks(hi - lo), device);
      const at::Tensor sum = at::empty({hi - lo}, at::TensorOptions().dtype(at::kInt).device(device));
      terms.enqueue_integers(sum.mutable_data_ptr<int32_t>(), scales.const_data_ptr<uint8_t>(), lo, hi);
      bring(sum, made.get());
    }
    *arrived = made.release();
  });
}

int mp_copy_locked(mp_tensor to, const void *from, int64_t bytes, char *err) {
  return mp::guard(err, [&] {
    at::Tensor &t = mp::tensor(to);
    TORCH_CHECK(static_cast<int64_t>(t.nbytes()) == bytes && t.is_contiguous(), "copy ", bytes, " bytes into ", t.sizes());
    t.copy_(at::from_blob(const_cast<void *>(from), t.sizes(), t.scalar_type()), /*non_blocking=*/true);
  });
}

int mp_fixed_return(mp_tensor to, int64_t lo, const float *from, int64_t n, const mp_marks *marks, char *err) {
  return mp::guard(err, [&] {
    at::Tensor &t = mp::tensor(to);
    elements(t, lo, lo + n);
    const at::Tensor part = t.slice(0, lo, lo + n), here = at::from_blob(const_cast<float *>(from), {n}, at::kFloat);
    if (t.is_cpu()) {
      part.copy_(here);
      return;
    }
    mp::take(t.device());
    wait_for(lo, marks, t.device(), kBack);
    const c10::StreamGuard on(beside(t.device(), kBack));
    part.copy_(here, /*non_blocking=*/true);
  });
}

int mp_fixed_returned(mp_tensor to, char *err) {
  return mp::guard(err, [&] {
    const c10::Device device = mp::tensor(to).device();
    if (device.is_cpu()) return;
    c10::Event all(at::kCUDA);
    all.record(beside(device, kBack));
    all.block(c10::impl::VirtualGuardImpl(at::kCUDA).getStream(device));
  });
}

int mp_fixed_sum(const mp_tensor *vectors, const int *shards, int n, int64_t length, mp_fixed_format format, mp_tensor sum, mp_tensor stopped, char *err) {
  return mp::guard(err, [&] {
    at::Tensor &to = mp::tensor(sum), &stop = mp::tensor(stopped);
    float *out = const_cast<float *>(elements(to, 0, length));
    TORCH_CHECK(n > 0 && stop.scalar_type() == at::kDouble && stop.device() == to.device(), "a sum of ", n, " vectors on ", to.device(),
                " has its report on ", stop.device());
    at::Tensor exponents = at::zeros({blocks(length)}, to.options().dtype(at::kByte));
    auto *e = exponents.mutable_data_ptr<uint8_t>();
    const mp::fixed::Terms terms{vectors, shards, n, format};
    if (!to.is_cpu()) return enqueue_sum(terms, 0, length, to, e, stop.mutable_data_ptr<double>(), nullptr);
    terms.compute_exponents(e, 0, length);
    if (std::find(e, e + blocks(length), kNotFinite) != e + blocks(length)) {
      *stop.mutable_data_ptr<double>() = 1;
      return;
    }
    at::Tensor integers = at::empty({length}, to.options().dtype(at::kInt));
    auto *q = integers.mutable_data_ptr<int32_t>();
    terms.compute_integers(q, e, 0, length);
    for (int64_t lo = 0; mp::fixed::rounds_result(format.narrow_encoding) && lo < format.narrow_length; lo += MP_FIXED_BLOCK) {
      uint8_t encoded[sizeof(int32_t) + MP_FIXED_BLOCK];
      mp_fixed_encode(encoded, q + lo, MP_FIXED_BLOCK, format.narrow_encoding);
      mp_fixed_decode(q + lo, encoded, MP_FIXED_BLOCK, format.narrow_encoding);
    }
    for (const FixedPart &p : split_by_format(format, 0, length)) mp_fixed_dequantize(out + p.lo, q + p.lo, e + p.lo / MP_FIXED_BLOCK, p.length(), p.format.bits);
    if (!std::all_of(out, out + length, [](float x) { return std::isfinite(x); })) *stop.mutable_data_ptr<double>() = 1;
  });
}

int mp_nccl_load(int *version, char *err) {
  if (auto *load = MP_CUDA(mp_cuda_nccl_load)) return load(version, err);
  mp::say(err, "libmpcuda.so is missing or does not run on this GPU");
  return MP_FAILED;
}

int mp_nccl_id(char *id, char *err) { return MP_CUDA(mp_cuda_nccl_id)(id, err); }
int mp_nccl_init(const char *id, int rank, int size, int gpu, mp_nccl **comm, char *err) { return MP_CUDA(mp_cuda_nccl_init)(id, rank, size, gpu, comm, err); }
int mp_nccl_ready(mp_nccl *comm, int *ready, char *err) { return MP_CUDA(mp_cuda_nccl_ready)(comm, ready, err); }
void mp_nccl_abort(mp_nccl *comm) { MP_CUDA(mp_cuda_nccl_abort)(comm); }
void mp_nccl_free(mp_nccl *comm) { MP_CUDA(mp_cuda_nccl_free)(comm); }

int mp_nccl_sum(mp_nccl *comm, const mp_tensor *vectors, const int *shards, int n, mp_fixed_format format, const mp_marks *marks, mp_tensor sum, float *tail, int64_t tail_length,
                mp_nccl_result *result, char *err) {
  return mp::guard(err, [&] {
    at::Tensor &to = mp::tensor(sum);
    const c10::Device gpu = to.device();
    const int64_t length = to.numel();
    TORCH_CHECK(to.is_cuda() && tail_length <= length, "NCCL cannot sum ", length, " elements on ", gpu);
    mp::take(gpu);
    const c10::Stream stream = beside(gpu);
    const auto on_stream = [&](auto &&f) {  // wait_for must see the stream that computes as the current one
      const c10::StreamGuard on(stream);
      f();
    };
    char message[MP_ERR];
    const auto all_reduce = [&](int kind, void *data, int64_t count) {
      TORCH_CHECK(MP_CUDA(mp_cuda_nccl_all_reduce)(comm, kind, data, count, stream.native_handle(), message) == MP_OK, message);
    };
    std::vector<c10::Event> times;  // the start and end of each bucket
    const auto stamp = [&] { times.emplace_back(at::kCUDA, c10::EventFlag::BACKEND_DEFAULT).record(stream); };

    // Allocations may synchronize the device, so they come before the first collective.
    const auto pinned = at::TensorOptions().pinned_memory(true);
    const at::Tensor host_tail = at::empty({tail_length}, pinned.dtype(at::kFloat)), host_stopped = at::empty({sizeof(double)}, pinned.dtype(at::kByte));
    at::Tensor scratch;  // a double that is set for non-finite values, then the exponents
    on_stream([&] { scratch = at::zeros({host_stopped.numel() + blocks(length)}, to.options().dtype(at::kByte)); });
    auto *stopped = static_cast<double *>(scratch.mutable_data_ptr());
    if (n == 0) {
      wait_for(0, nullptr, gpu);
      on_stream([&] { to.zero_(); });
    }
    int64_t hi = length;
    for (const int sixteenths : kBucketStarts) {
      const int64_t lo = length * sixteenths / 16 / MP_FIXED_BLOCK * MP_FIXED_BLOCK;
      if (lo == hi) continue;
      wait_for(lo, marks, gpu);
      stamp();
      on_stream([&] { enqueue_sum({vectors, shards, n, format}, lo, hi, to, reinterpret_cast<uint8_t *>(stopped + 1), stopped, all_reduce); });
      stamp();
      hi = lo;
    }
    on_stream([&] {
      host_tail.copy_(to.slice(0, length - tail_length), /*non_blocking=*/true);
      host_stopped.copy_(scratch.slice(0, 0, host_stopped.numel()), /*non_blocking=*/true);
    });
    mp::fixed::await_collectives(comm, stream);
    std::memcpy(tail, host_tail.const_data_ptr(), host_tail.nbytes());
    *result = {*static_cast<const double *>(host_stopped.const_data_ptr()) == 0, 0};
    for (size_t i = 0; i < times.size(); i += 2) result->seconds += times[i].elapsedTime(times[i + 1]) / 1e3;
  });
}
