// The simulated clock. A launch takes the host a fixed time. A GPU runs one kernel at a time, for a fixed time, but none before its launch.
// Times therefore depend only on the sequence of calls, not on the machine's load.
#include <algorithm>
#include <chrono>

#include "machine.h"
#include "runtime.h"

namespace pretend {
namespace {

constexpr double kDefaultSeconds = 1e-5;

double host_time;
double busy_until[kMostGPUs];

}  // namespace

bool has_clock() {
  static const bool is_set = setting("PRETEND_LAUNCH_TIME", 0) > 0 || setting("PRETEND_KERNEL_TIME", 0) > 0 || setting("PRETEND_SPEED", 0) > 0;
  return is_set;
}

double finish_time() { return std::max(host_time, busy_until[current()]); }

void count_launch(size_t kernels) {
  if (!has_clock()) return;
  const Lock lock(mutex());
  host_time += setting("PRETEND_LAUNCH_TIME", kDefaultSeconds);
  if (capturing()) return;
  const double kernel_time = setting("PRETEND_KERNEL_TIME", kDefaultSeconds) / speed(current_in_machine());
  busy_until[current()] = finish_time() + static_cast<double>(kernels) * kernel_time;
}

HostWait::~HostWait() {
  std::unique_lock lock(mutex());
  const double seconds = std::max(until - host_time, 0.0);
  host_time += seconds;
  lock.unlock();
  if (setting("PRETEND_REAL_TIME", 0) != 0) std::this_thread::sleep_for(std::chrono::duration<double>(seconds));
}

}  // namespace pretend
