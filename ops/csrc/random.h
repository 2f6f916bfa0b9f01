// splitmix64 as a function of (key, position), in one source for the CPU (random.cc) and the GPU (random.cu). The plain-Go twin is keep in
// ops/ops_test.go.
#pragma once

#include <math.h>
#include <stdint.h>

#include "hostdevice.h"
#include "ops.h"

namespace mp {

// The number at a position of a key's stream, which is also a key for a layer or a row.
MP_HOST_DEVICE inline uint64_t splitmix(uint64_t key, uint64_t position) {
  uint64_t z = key + (position + 1) * 0x9e3779b97f4a7c15ULL;
  z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9ULL;
  z = (z ^ (z >> 27)) * 0x94d049bb133111ebULL;
  return z ^ (z >> 31);
}

MP_HOST_DEVICE inline double ratio(double r, const double (&a)[8], const double (&b)[8]) {
  double p = a[7], q = b[7];
  for (int i = 6; i >= 0; i--) p = p * r + a[i], q = q * r + b[i];
  return p / q;
}

// The quantile of the standard normal distribution (Wichura, "Algorithm AS 241", Applied Statistics 37, 1988), to about
// 1e-16: outside the tails products only, so that it is the same on every processor.
MP_HOST_DEVICE inline double quantile(double p) {
  const double a[8] = {3.3871328727963666080e0, 1.3314166789178437745e2, 1.9715909503065514427e3, 1.3731693765509461125e4,
                       4.5921953931549871457e4, 6.7265770927008700853e4, 3.3430575583588128105e4, 2.5090809287301226727e3};
  const double b[8] = {1.0, 4.2313330701600911252e1, 6.8718700749205790830e2, 5.3941960214247511077e3,
                       2.1213794301586595867e4, 3.9307895800092710610e4, 2.8729085735721942674e4, 5.2264952788528545610e3};
  const double c[8] = {1.42343711074968357734e0, 4.63033784615654529590e0, 5.76949722146069140550e0, 3.64784832476320460504e0,
                       1.27045825245236838258e0, 2.41780725177450611770e-1, 2.27238449892691845833e-2, 7.74545014278341407640e-4};
  const double d[8] = {1.0, 2.05319162663775882187e0, 1.67638483018380384940e0, 6.89767334985100004550e-1,
                       1.48103976427480074590e-1, 1.51986665636164571966e-2, 5.47593808499534494600e-4, 1.05075007164441684324e-9};
  const double e[8] = {6.65790464350110377720e0, 5.46378491116411436990e0, 1.78482653991729133580e0, 2.96560571828504891230e-1,
                       2.65321895265761230930e-2, 1.24266094738807843860e-3, 2.71155556874348757815e-5, 2.01033439929228813265e-7};
  const double f[8] = {1.0, 5.99832206555887937690e-1, 1.36929880922735805310e-1, 1.48753612908506148525e-2,
                       7.86869131145613259100e-4, 1.84631831751005468180e-5, 1.42151175831644588870e-7, 2.04426310338993978564e-15};
  double q = p - 0.5;
  if (fabs(q) <= 0.425) return q * ratio(0.180625 - q * q, a, b);
  double r = sqrt(-log(q < 0 ? p : 1 - p));
  double z = r <= 5 ? ratio(r - 1.6, c, d) : ratio(r - 5, e, f);
  return q < 0 ? -z : z;
}

// The arguments of mp_random.
struct Draw {
  int kind;
  uint64_t layer;
  double p;
  float scale;    // of the elements that a mask keeps
  int64_t rows;   // of a sample
  int64_t inner;  // elements of a row

  MP_HOST_DEVICE uint64_t key(const uint64_t *keys, int64_t row) const {
    if (kind != MP_MASK) return keys[row];
    const uint64_t own = splitmix(keys[row / rows], layer);
    return rows == 1 ? own : splitmix(own, row % rows);
  }

  MP_HOST_DEVICE double value(uint64_t row_key, int64_t position) const {
    const double bits = static_cast<double>(splitmix(row_key, position) >> 11);
    if (kind == MP_MASK) return bits * 0x1.0p-53 >= p ? scale : 0.0f;
    const double u = (bits + 0.5) * 0x1.0p-53;  // in (0, 1)
    return kind == MP_UNIFORM ? 2 * u - 1 : quantile(u);
  }
};

}  // namespace mp

// The launcher of random.cu, found by dlsym. out has n elements, float64 if wide and else float32. A result other than 0 is a cudaError_t.
extern "C" int mp_cuda_random(const uint64_t *keys, const mp::Draw *draw, void *out, int64_t n, int wide, int gpu, void *stream);
