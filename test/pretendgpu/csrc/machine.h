// The machine that is pretended, as PRETEND_* variables describe it. ../pretendgpu.go says what they mean.
#pragma once

#include <cstddef>
#include <cstdlib>
#include <cstring>
#include <string>
#include <vector>

namespace pretend {

constexpr int kFirstBus = 0x17;  // of GPU 0; the next ones follow

inline double setting(const char *name, double otherwise) {
  const char *value = getenv(name);
  return value && *value ? atof(value) : otherwise;
}

inline int gpus() { return static_cast<int>(setting("PRETEND_GPUS", 1)); }
inline int driver() { return static_cast<int>(setting("PRETEND_DRIVER", 13000)); }
inline bool idle() { return setting("PRETEND_IDLE", 0) != 0; }
inline bool logs_bytes() { return setting("PRETEND_LOG_BYTES", 0) != 0; }
inline bool sick() { return setting("PRETEND_SICK", 0) != 0; }

// The numbers of the GPUs that this process may use. As with NVIDIA's driver a number that is wrong ends the list.
inline const std::vector<int> &visible() {
  static const std::vector<int> all = [] {
    std::vector<int> chosen;
    const char *list = getenv("CUDA_VISIBLE_DEVICES");
    if (!list) {
      for (int i = 0; i < gpus(); i++) chosen.push_back(i);
      return chosen;
    }
    for (const char *at = list; *at;) {
      char *end;
      const long n = strtol(at, &end, 10);
      if (end == at || n < 0 || n >= gpus()) break;
      chosen.push_back(static_cast<int>(n));
      at = *end == ',' ? end + 1 : end;
    }
    return chosen;
  }();
  return all;
}

// A GPU's item of a comma-separated list, whose last item repeats. gpu is its number in the machine, not among the visible ones.
inline std::string gpu_setting(const char *name, int gpu, const char *otherwise) {
  const char *item = getenv(name);
  if (!item || !*item) return otherwise;
  for (; gpu > 0 && strchr(item, ','); gpu--) item = strchr(item, ',') + 1;
  return {item, strcspn(item, ",")};
}

// A GPU with a planted fault is another model, because mp remembers which GPUs compute a network correctly, and all simulated machines have the same UUIDs.
inline std::string model(int gpu) {
  const std::string fault = gpu_setting("PRETEND_WRONG_OPERATION", gpu, "none");
  return "Pretend " + gpu_setting("PRETEND_MODEL", gpu, "H200") + (fault == "none" ? "" : " (" + fault + ")");
}
inline int capability(int gpu) { return std::stoi(gpu_setting("PRETEND_CAPABILITY", gpu, "90")); }
inline size_t memory(int gpu) { return static_cast<size_t>(std::stod(gpu_setting("PRETEND_MEMORY", gpu, "141")) * (1ull << 30)); }
inline double speed(int gpu) { return std::stod(gpu_setting("PRETEND_SPEED", gpu, "1")); }

}  // namespace pretend
