#include "version.h"

#include <caffe2/core/common.h>

const char *mp_libtorch_version(void) {
  const auto &options = caffe2::GetBuildOptions();
  const auto found = options.find("TORCH_VERSION");
  return found == options.end() ? "" : found->second.c_str();
}
