// A tensor on its way from a device to the host.
#pragma once

#include <ATen/core/Tensor.h>
#include <c10/core/Event.h>

#include <optional>

#include "ops.h"

struct mp_reading {
  at::Tensor here;
  std::optional<c10::Event> arrived;  // none on a CPU
};
