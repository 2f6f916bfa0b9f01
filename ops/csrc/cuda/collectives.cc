// Every call of NCCL. It follows "Fault Tolerance", "Thread Safety" and "Nonblocking Group Operation" of NVIDIA's user guide.
#include "collectives.h"

#include <dlfcn.h>
#include <nccl.h>
#include <sched.h>

#include <cstdio>
#include <cstring>
#include <mutex>
#include <string>
#include <utility>

static_assert(sizeof(ncclUniqueId) == MP_NCCL_ID);

struct mp_nccl {
  std::mutex mutex;           // only one thread at a time may call NCCL with comm; no call blocks
  ncclComm_t comm = nullptr;  // null: aborted
  int gpu = 0;
};

namespace {

struct Library {
  std::string error;  // why it cannot be used
  // libtorch_cuda.so depends on this name, so this is the copy that came with torch.
  void *handle = dlopen("libnccl.so.2", RTLD_NOW);

  void *find(const char *name) {
    void *f = handle ? dlsym(handle, name) : nullptr;
    if (!f && error.empty()) error = dlerror();
    return f;
  }
#define MP_SYMBOL(name) decltype(&::name) name = reinterpret_cast<decltype(&::name)>(find(#name))
  MP_SYMBOL(ncclGetVersion);
  MP_SYMBOL(ncclGetErrorString);
  MP_SYMBOL(ncclGetLastError);
  MP_SYMBOL(ncclGetUniqueId);
  MP_SYMBOL(ncclCommInitRankConfig);
  MP_SYMBOL(ncclCommGetAsyncError);
  MP_SYMBOL(ncclAllReduce);
  MP_SYMBOL(ncclReduceScatter);
  MP_SYMBOL(ncclAllGather);
  MP_SYMBOL(ncclCommAbort);
#undef MP_SYMBOL
};

const Library &nccl() {
  static const auto *library = new Library;
  return *library;
}

int fail(char *err, const char *text) {
  std::snprintf(err, MP_ERR, "%s", text);
  return MP_FAILED;
}

int check(ncclResult_t result, char *err) {
  if (result == ncclSuccess || result == ncclInProgress) return MP_OK;
  const char *detail = nccl().ncclGetLastError(nullptr);
  std::snprintf(err, MP_ERR, "%s%s%s", nccl().ncclGetErrorString(result), detail && *detail ? ": " : "", detail ? detail : "");
  return MP_FAILED;
}

constexpr const char *kAborted = "the communicator was aborted";

ncclDataType_t type_of(int kind) { return kind == MP_NCCL_SUM_INT32 ? ncclInt32 : ncclUint8; }
ncclRedOp_t operation_of(int kind) { return kind == MP_NCCL_SUM_INT32 ? ncclSum : ncclMax; }

// Calls a collective, and waits until it is on its stream.
template <class F>
int enqueue(mp_nccl *c, char *err, F &&collective) {
  {
    const std::lock_guard lock(c->mutex);
    if (!c->comm) return fail(err, kAborted);
    if (check(collective(), err)) return MP_FAILED;
  }
  // A thread of NCCL enqueues the kernel. Until it has, neither the stream nor the communicator may be used.
  for (int ready = 0;; sched_yield()) {
    if (mp_cuda_nccl_ready(c, &ready, err)) return MP_FAILED;
    if (ready) return MP_OK;
  }
}

}  // namespace

int mp_cuda_nccl_load(int *version, char *err) {
  if (!nccl().error.empty()) return fail(err, nccl().error.c_str());
  if (check(nccl().ncclGetVersion(version), err)) return MP_FAILED;
  if (*version >= NCCL_VERSION(NCCL_MAJOR, NCCL_MINOR, 0)) return MP_OK;
  std::snprintf(err, MP_ERR, "version %d.%d is older than the required %d.%d", *version / 10000, *version / 100 % 100, NCCL_MAJOR, NCCL_MINOR);
  return MP_FAILED;
}

int mp_cuda_nccl_id(char *id, char *err) {
  ncclUniqueId made{};
  const ncclResult_t result = nccl().ncclGetUniqueId(&made);
  std::memcpy(id, &made, sizeof made);
  return check(result, err);
}

int mp_cuda_nccl_init(const char *id, int rank, int size, int gpu, mp_nccl **comm, char *err) {
  if (const cudaError_t failed = cudaSetDevice(gpu); failed != cudaSuccess) return fail(err, cudaGetErrorString(failed));
  ncclUniqueId unique;
  std::memcpy(&unique, id, sizeof unique);
  ncclConfig_t config = NCCL_CONFIG_INITIALIZER;
  config.blocking = 0;
  auto *c = new mp_nccl;
  c->gpu = gpu;
  if (check(nccl().ncclCommInitRankConfig(&c->comm, size, unique, rank, &config), err)) {
    mp_cuda_nccl_abort(c);
    delete c;
    return MP_FAILED;
  }
  *comm = c;
  return MP_OK;
}

int mp_cuda_nccl_ready(mp_nccl *c, int *ready, char *err) {
  const std::lock_guard lock(c->mutex);
  if (!c->comm) return fail(err, kAborted);
  ncclResult_t state = ncclSuccess;
  if (check(nccl().ncclCommGetAsyncError(c->comm, &state), err)) return MP_FAILED;
  *ready = state == ncclSuccess;
  return check(state, err);
}

int mp_cuda_nccl_all_reduce(mp_nccl *c, int kind, void *data, int64_t n, void *stream, char *err) {
  return enqueue(c, err, [&] { return nccl().ncclAllReduce(data, data, n, type_of(kind), operation_of(kind), c->comm, static_cast<cudaStream_t>(stream)); });
}

int mp_cuda_nccl_reduce_scatter(mp_nccl *c, int kind, void *all, void *own, int64_t n, void *stream, char *err) {
  return enqueue(c, err, [&] { return nccl().ncclReduceScatter(all, own, n, type_of(kind), operation_of(kind), c->comm, static_cast<cudaStream_t>(stream)); });
}

int mp_cuda_nccl_all_gather(mp_nccl *c, int kind, void *all, void *own, int64_t n, void *stream, char *err) {
  return enqueue(c, err, [&] { return nccl().ncclAllGather(own, all, n, type_of(kind), c->comm, static_cast<cudaStream_t>(stream)); });
}

void mp_cuda_nccl_abort(mp_nccl *c) {
  ncclComm_t comm;
  {  // Other threads see the abort before any kernel does, and do not wait for its end.
    const std::lock_guard lock(c->mutex);
    comm = std::exchange(c->comm, nullptr);
  }
  if (!comm) return;
  cudaSetDevice(c->gpu);
  nccl().ncclCommAbort(comm);
}

void mp_cuda_nccl_free(mp_nccl *c) { delete c; }
