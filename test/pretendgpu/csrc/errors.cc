// Errors of the simulated CUDA runtime. As in CUDA, some are persistent: every later call that needs the GPU returns them.
#include <fcntl.h>
#include <unistd.h>

#include <atomic>
#include <cstdio>
#include <cstring>
#include <string>

#include "machine.h"
#include "runtime.h"

using namespace pretend;

namespace {

thread_local cudaError_t last_error;
std::atomic<cudaError_t> persistent{cudaSuccess};
std::atomic<cudaError_t> pending{cudaSuccess};  // has happened on the GPU, and the host has not waited since

bool is_persistent(cudaError_t error) { return error == cudaErrorECCUncorrectable || error == cudaErrorUnknown || error == cudaErrorIllegalAddress; }

// NOLINTNEXTLINE(concurrency-mt-unsafe): these variables never change
const char *text_setting(const char *name, const char *otherwise) { return getenv(name) ? getenv(name) : otherwise; }

cudaError_t planted_error() {
  const std::string name = text_setting("PRETEND_ERROR", "");
  if (name == "ecc") return cudaErrorECCUncorrectable;
  if (name == "unknown") return cudaErrorUnknown;
  if (name == "address") return cudaErrorIllegalAddress;
  return cudaSuccess;
}

// Whether this process may have the planted error. With PRETEND_ERROR_ONCE, only the first that asks may.
bool claim_error() {
  const char *path = text_setting("PRETEND_ERROR_ONCE", nullptr);
  if (!path) return true;
  const int file = open(path, O_CREAT | O_EXCL | O_CLOEXEC, 0600);
  return file >= 0 && close(file) == 0;
}

}  // namespace

cudaError_t pretend::failed(cudaError_t error) {
  cudaError_t none = cudaSuccess;
  if (is_persistent(error)) persistent.compare_exchange_strong(none, error);
  return last_error = error;
}

cudaError_t pretend::persistent_error() { return persistent; }

cudaError_t pretend::error_of_wait() {
  if (sick()) failed(cudaErrorUnknown);
  if (pending != cudaSuccess) failed(pending);
  return persistent;
}

bool pretend::plants_error() {
  static const bool plants = planted_error() != cudaSuccess;
  return plants;
}

void pretend::count_towards_error(const char *line) {
  static const std::string after = text_setting("PRETEND_ERROR_AFTER", "");
  static long count = 0;
  const bool is_faulty_gpu = current_in_machine() == static_cast<int>(setting("PRETEND_ERROR_GPU", 0));
  if (!is_faulty_gpu || std::strncmp(line, after.c_str(), after.size()) != 0) return;
  count++;
  if (count == static_cast<long>(setting("PRETEND_ERROR_AT", 1)) && claim_error()) pending = planted_error();
}

cudaError_t cudaPeekAtLastError() { return persistent != cudaSuccess ? persistent.load() : last_error; }

cudaError_t cudaGetLastError() {
  const cudaError_t error = cudaPeekAtLastError();
  last_error = cudaSuccess;
  return error;
}
