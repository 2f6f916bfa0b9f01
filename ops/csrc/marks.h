// When the parts of a vector that a GPU writes are final.
#pragma once

#include <c10/core/Event.h>

#include <utility>
#include <vector>

#include "ops.h"

struct mp_marks {
  static constexpr int64_t kApart = 1 << 16;            // elements; sums ask for whole buckets
  std::vector<std::pair<int64_t, c10::Event>> written;  // from this element on, at this event; elements fall
  bool captured = false;                                // in a graph
};
