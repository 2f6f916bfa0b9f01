// The time of ATen's operations, from libtorch's observers, and of a GPU's kernels, from CUPTI through libtorch's profiler.
#include <ATen/record_function.h>
#include <torch/csrc/autograd/profiler_kineto.h>

#include <algorithm>
#include <chrono>
#include <mutex>
#include <string>
#include <unordered_map>
#include <vector>

#include "guard.h"

namespace {

using Clock = std::chrono::steady_clock;

struct Cost {
  int64_t calls = 0, nanoseconds = 0;  // without what was called meanwhile
};

std::mutex mu;  // guards costs and handle
std::unordered_map<std::string, Cost> costs;
at::CallbackHandle handle = at::INVALID_CALLBACK_HANDLE;

// Where a thread is: when each operation under way began, and what those that it called took.
struct Frame {
  Clock::time_point began;
  int64_t within;
};
thread_local std::vector<Frame> stack;

std::unique_ptr<at::ObserverContext> enter(const at::RecordFunction &) {
  stack.push_back({Clock::now(), 0});
  return nullptr;
}

void leave(const at::RecordFunction &f, at::ObserverContext *) {
  if (stack.empty()) return;  // it began before anybody looked
  Frame frame = stack.back();
  stack.pop_back();
  int64_t took = std::chrono::nanoseconds(Clock::now() - frame.began).count();
  if (!stack.empty()) stack.back().within += took;
  std::lock_guard<std::mutex> lock(mu);
  Cost &c = costs[f.name()];
  c.calls++, c.nanoseconds += took - frame.within;
}

// Writes the max most expensive costs to rows, and returns their number.
int list_costs(const std::unordered_map<std::string, Cost> &by_name, mp_cost *rows, int max) {
  std::vector<std::pair<std::string, Cost>> all(by_name.begin(), by_name.end());
  std::sort(all.begin(), all.end(), [](auto &a, auto &b) { return a.second.nanoseconds > b.second.nanoseconds; });
  const int n = std::min<int>(max, all.size());
  for (int i = 0; i < n; i++) {
    std::snprintf(rows[i].name, sizeof rows[i].name, "%s", all[i].first.c_str());
    rows[i].calls = all[i].second.calls, rows[i].nanoseconds = all[i].second.nanoseconds;
  }
  return n;
}

// Returns the length of the union of [start, end) intervals.
int64_t measure_union(std::vector<std::pair<int64_t, int64_t>> intervals) {
  std::ranges::sort(intervals);
  int64_t length = 0, reached = 0;
  for (const auto &[start, end] : intervals) {
    length += std::max<int64_t>(0, end - std::max(start, reached));
    reached = std::max(reached, end);
  }
  return length;
}

}  // namespace

int mp_profile_start(char *err) {
  return mp::guard(err, [&] {
    std::lock_guard<std::mutex> lock(mu);
    TORCH_CHECK(handle == at::INVALID_CALLBACK_HANDLE, "the profiler is already running");
    costs.clear();
    handle = at::addGlobalCallback(
        at::RecordFunctionCallback(enter, leave).scopes({at::RecordScope::FUNCTION, at::RecordScope::BACKWARD_FUNCTION}));
  });
}

int mp_profile_stop(mp_cost *rows, int max, int *n, char *err) {
  return mp::guard(err, [&] {
    std::lock_guard<std::mutex> lock(mu);
    if (handle != at::INVALID_CALLBACK_HANDLE) at::removeCallback(handle);
    handle = at::INVALID_CALLBACK_HANDLE;
    *n = list_costs(costs, rows, max);
  });
}

int mp_trace_start(char *err) {
  return mp::guard(err, [&] {
    namespace profiler = torch::profiler::impl;
    const profiler::ProfilerConfig config(profiler::ProfilerState::KINETO);
    torch::autograd::profiler::prepareProfiler(config, {profiler::ActivityType::CUDA});
    torch::autograd::profiler::enableProfiler(config, {profiler::ActivityType::CUDA});
  });
}

int mp_trace_stop(mp_cost *rows, int max, int *n, int64_t *busy, char *err) {
  return mp::guard(err, [&] {
    const auto trace = torch::autograd::profiler::disableProfiler();
    std::unordered_map<std::string, Cost> kernels;
    std::vector<std::pair<int64_t, int64_t>> intervals;
    for (const auto &event : trace->events()) {
      if (event.deviceType() != at::kCUDA) continue;
      Cost &cost = kernels[event.name()];
      cost.calls++;
      cost.nanoseconds += static_cast<int64_t>(event.durationNs());
      intervals.emplace_back(event.startNs(), event.endNs());
    }
    *n = list_costs(kernels, rows, max);
    *busy = measure_union(std::move(intervals));
  });
}
