// Replaces the version that libtorch reports with PRETEND_LIBTORCH. It works because the driver is preloaded.
#include <dlfcn.h>

#include <cstdlib>
#include <map>
#include <string>

namespace caffe2 {

using Options = std::map<std::string, std::string>;

const Options &GetBuildOptions() {
  static const Options options = [] {
    auto *original = reinterpret_cast<const Options &(*)()>(dlsym(RTLD_NEXT, "_ZN6caffe215GetBuildOptionsB5cxx11Ev"));
    Options all = original();
    const char *version = getenv("PRETEND_LIBTORCH");  // NOLINT(concurrency-mt-unsafe): it never changes
    if (version) all["TORCH_VERSION"] = version;
    return all;
  }();
  return options;
}

}  // namespace caffe2
