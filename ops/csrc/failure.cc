#include "failure.h"

#include <dlfcn.h>

#include <atomic>
#include <exception>

#include "guard.h"

namespace {

std::atomic<void (*)(char *)> terminate_handler;
std::terminate_handler default_terminate;

void report_and_terminate() {
  char message[MP_ERR] = "";
  if (const std::exception_ptr thrown = std::current_exception()) {
    mp::guard(message, [&] { std::rethrow_exception(thrown); });
  }
  terminate_handler.load()(message);
  default_terminate();
}

// Returns a function of the CUDA runtime that libtorch has loaded, or null.
template <class F>
F *find_cuda_function(const char *name) {
  return reinterpret_cast<F *>(dlsym(RTLD_DEFAULT, name));
}

}  // namespace

const char *mp_cuda_probe(int gpu) {
  auto *get_device = find_cuda_function<int(int *)>("cudaGetDevice");
  auto *set_device = find_cuda_function<int(int)>("cudaSetDevice");
  auto *create_event = find_cuda_function<int(void **, unsigned)>("cudaEventCreateWithFlags");
  auto *destroy_event = find_cuda_function<int(void *)>("cudaEventDestroy");
  auto *clear_error = find_cuda_function<int()>("cudaGetLastError");
  auto *describe = find_cuda_function<const char *(int)>("cudaGetErrorString");
  if (!get_device || !set_device || !create_event || !destroy_event || !clear_error || !describe) return nullptr;

  int current = 0;
  int status = get_device(&current);
  if (status == 0 && current != gpu) status = set_device(gpu);
  void *event = nullptr;
  if (status == 0) status = create_event(&event, 0);
  if (status == 0) status = destroy_event(event);
  if (status == 0) return nullptr;

  clear_error();  // or the next kernel launch would report it
  return describe(status);
}

void mp_on_terminate(void (*handler)(char *)) {
  if (!terminate_handler.exchange(handler)) default_terminate = std::set_terminate(report_and_terminate);
}
