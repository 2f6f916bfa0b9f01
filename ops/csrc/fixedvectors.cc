// Shared-exponent fixed point of vectors where they are: on a GPU by our kernels, or without these, as on the CPU, by the loops of
// fixed.cc.
#include <ATen/Functions.h>
#include <c10/core/StreamGuard.h>

#include <algorithm>
#include <cmath>
#include <cstring>
#include <map>
#include <memory>
#include <mutex>
#include <vector>

#include "cuda.h"
#include "fixed.h"
#include "guard.h"
#include "marks.h"
#include "reading.h"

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

// Calls f(elements, n) for those of each vector in host memory, wherever it is.
template <class F>
void host(const mp_tensor *vectors, int n, int64_t lo, int64_t hi, F &&f) {
  for (int i = 0; i < n; i++) {
    const at::Tensor &v = mp::tensor(vectors[i]);
    elements(v, lo, hi);
    const at::Tensor here = v.is_cpu() ? v.slice(0, lo, hi) : v.slice(0, lo, hi).cpu();
    f(i, here.const_data_ptr<float>());
  }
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

}  // namespace

int mp_fixed_begin_exponents(const mp_tensor *vectors, int n, int64_t lo, int64_t hi, const mp_marks *marks, mp_reading **exponents, char *err) {
  return mp::guard(err, [&] {
    const c10::Device device = mp::tensor(vectors[0]).device();
    auto made = std::make_unique<mp_reading>();
    auto *launch = mp::launcher<decltype(mp_cuda_fixed_exponents)>("mp_cuda_fixed_exponents");
    if (device.is_cpu() || !launch) {
      made->here = at::zeros({blocks(hi - lo)}, at::kByte);
      host(vectors, n, lo, hi, [&](int, const float *x) { mp_fixed_exponents(made->here.mutable_data_ptr<uint8_t>(), x, hi - lo); });
    } else {
      wait_for(lo, marks, device);
      const c10::StreamGuard on(beside(device));
      const at::Tensor there = at::zeros({blocks(hi - lo)}, at::TensorOptions().dtype(at::kByte).device(device));
      for (int i = 0; i < n; i++) {
        mp::launched(launch(there.mutable_data_ptr<uint8_t>(), elements(mp::tensor(vectors[i]), lo, hi), hi - lo, device.index(), beside(device).native_handle()), kWhat);
      }
      made->here = at::empty({blocks(hi - lo)}, at::TensorOptions().dtype(at::kByte).pinned_memory(true));
      bring(there, made.get());
    }
    *exponents = made.release();
  });
}

int mp_fixed_begin_integers(const mp_tensor *vectors, int n, int64_t lo, int64_t hi, const uint8_t *exponents, int bits, int32_t *into,
                            mp_reading **arrived, char *err) {
  return mp::guard(err, [&] {
    const c10::Device device = mp::tensor(vectors[0]).device();
    auto made = std::make_unique<mp_reading>();
    made->here = made->integers = at::from_blob(into, {hi - lo}, at::kInt);
    auto *launch = mp::launcher<decltype(mp_cuda_fixed_quantize)>("mp_cuda_fixed_quantize");
    if (device.is_cpu() || !launch) {
      for (int64_t from = lo; from < hi; from += kStride) {
        const int64_t to = std::min(hi, from + kStride);
        host(vectors, n, from, to, [&](int i, const float *x) {
          mp_fixed_quantize(into + (from - lo), x, exponents + (from - lo) / MP_FIXED_BLOCK, to - from, bits, i > 0);
        });
      }
    } else {
      const c10::StreamGuard on(beside(device));
      const at::Tensor scales = there(exponents, blocks(hi - lo), device);
      const at::Tensor sum = at::empty({hi - lo}, at::TensorOptions().dtype(at::kInt).device(device));
      for (int i = 0; i < n; i++) {
        mp::launched(launch(sum.mutable_data_ptr<int32_t>(), elements(mp::tensor(vectors[i]), lo, hi), scales.const_data_ptr<uint8_t>(), hi - lo, bits, i > 0,
                            device.index(), beside(device).native_handle()),
                     kWhat);
      }
      bring(sum, made.get());
      made->integers = sum, made->scales = scales;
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

int mp_lock(void *memory, int64_t bytes, int gpu, char *err) {
  return mp::guard(err, [&] {
    auto *lock = mp::launcher<decltype(mp_cuda_lock)>("mp_cuda_lock");
    TORCH_CHECK(lock, "libmpcuda.so is not loaded");
    mp::launched(lock(memory, bytes, gpu), "lock shared memory");
  });
}

int mp_unlock(void *memory, int gpu, char *err) {
  return mp::guard(err, [&] { mp::launched(mp::launcher<decltype(mp_cuda_unlock)>("mp_cuda_unlock")(memory, gpu), "unlock shared memory"); });
}

int mp_fixed_add_shared(mp_tensor to, const mp_reading *own, int64_t lo, int64_t hi, const uint8_t *exponents, int bits, const int32_t *const *others, int shared,
                        const mp_marks *marks, char *err) {
  return mp::guard(err, [&] {
    at::Tensor &t = mp::tensor(to);
    float *out = const_cast<float *>(elements(t, lo, hi));
    const int64_t length = hi - lo;
    TORCH_CHECK(!own || own->integers.numel() == length, "the range to add differs from the quantized range");
    if (length == 0) return;
    if (t.is_cpu()) {
      std::vector<int32_t> room(std::min(length, kStride));
      for (int64_t from = 0; from < length; from += kStride) {
        const int64_t part = std::min(kStride, length - from);
        std::fill(room.begin(), room.end(), 0);
        if (own) mp_fixed_add(room.data(), own->integers.const_data_ptr<int32_t>() + from, part);
        for (int i = 0; i < shared; i++) mp_fixed_add(room.data(), others[i] + from, part);
        mp_fixed_dequantize(out + from, room.data(), exponents + from / MP_FIXED_BLOCK, part, bits);
      }
      return;
    }
    const c10::impl::VirtualGuardImpl cuda(at::kCUDA);
    const c10::Stream back = beside(t.device(), kBack);
    wait_for(lo, marks, t.device(), kBack);
    const c10::StreamGuard on(back);
    at::Tensor sum, scales;
    if (own) {
      own->arrived->block(back);
      sum = own->integers, scales = own->scales;
      for (const at::Tensor &x : {sum, scales}) cuda.recordDataPtrOnStream(x.storage().data_ptr(), back);  // they are of the other stream
    } else {
      sum = at::zeros({length}, at::TensorOptions().dtype(at::kInt).device(t.device()));
      scales = there(exponents, blocks(length), t.device());
    }
    for (int i = 0; i < shared; i++) {
      sum.add_(at::from_blob(const_cast<int32_t *>(others[i]), {length}, at::kInt).to(t.device(), /*non_blocking=*/true));
    }
    const at::Tensor nobody = at::empty({1}, at::TensorOptions().dtype(at::kDouble).device(t.device()));  // the host looks at what may be too large
    mp::launched(mp::launcher<decltype(mp_cuda_fixed_dequantize)>("mp_cuda_fixed_dequantize")(out, sum.const_data_ptr<int32_t>(), scales.const_data_ptr<uint8_t>(), length,
                                                                                              bits, nobody.mutable_data_ptr<double>(), t.get_device(), back.native_handle()),
                 kWhat);
  });
}

int mp_fixed_sum(const mp_tensor *vectors, int n, int64_t length, int bits, mp_tensor sum, mp_tensor stopped, char *err) {
  return mp::guard(err, [&] {
    at::Tensor &to = mp::tensor(sum), &stop = mp::tensor(stopped);
    float *out = const_cast<float *>(elements(to, 0, length));
    TORCH_CHECK(n > 0 && stop.scalar_type() == at::kDouble && stop.device() == to.device(), "a sum of ", n, " vectors on ", to.device(),
                " has its report on ", stop.device());
    for (int i = 0; i < n; i++) TORCH_CHECK(mp::tensor(vectors[i]).device() == to.device(), "a vector is on another device");
    at::Tensor exponents = at::zeros({blocks(length)}, to.options().dtype(at::kByte));
    at::Tensor integers = at::empty({length}, to.options().dtype(at::kInt));
    auto *e = exponents.mutable_data_ptr<uint8_t>();
    auto *q = integers.mutable_data_ptr<int32_t>();
    if (to.is_cpu()) {
      for (int i = 0; i < n; i++) mp_fixed_exponents(e, elements(mp::tensor(vectors[i]), 0, length), length);
      if (std::find(e, e + blocks(length), kNotFinite) != e + blocks(length)) {
        *stop.mutable_data_ptr<double>() = 1;
        return;
      }
      for (int i = 0; i < n; i++) mp_fixed_quantize(q, elements(mp::tensor(vectors[i]), 0, length), e, length, bits, i > 0);
      mp_fixed_dequantize(out, q, e, length, bits);
      if (!std::all_of(out, out + length, [](float x) { return std::isfinite(x); })) *stop.mutable_data_ptr<double>() = 1;
      return;
    }
    const int gpu = to.get_device();
    void *stream = mp::stream_of(to);
    for (int i = 0; i < n; i++) {
      mp::launched(mp::launcher<decltype(mp_cuda_fixed_exponents)>("mp_cuda_fixed_exponents")(e, elements(mp::tensor(vectors[i]), 0, length), length, gpu, stream), kWhat);
    }
    for (int i = 0; i < n; i++) {
      mp::launched(mp::launcher<decltype(mp_cuda_fixed_quantize)>("mp_cuda_fixed_quantize")(q, elements(mp::tensor(vectors[i]), 0, length), e, length, bits, i > 0, gpu, stream),
                   kWhat);
    }
    mp::launched(mp::launcher<decltype(mp_cuda_fixed_dequantize)>("mp_cuda_fixed_dequantize")(out, q, e, length, bits, stop.mutable_data_ptr<double>(), gpu, stream), kWhat);
  });
}
