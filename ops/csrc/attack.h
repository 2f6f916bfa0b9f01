// What attacks on images need of the boundary beside ops.h; the same conventions.
#pragma once

#include "ops.h"

#ifdef __cplusplus
extern "C" {
#endif

// clamp(x + alpha * sign(grad), x0 - eps, x0 + eps), then to [lo, hi] (new). The sign of NaN is 0.
int mp_sign_step(mp_tensor x, mp_tensor grad, mp_tensor x0, double alpha, double eps, double lo, double hi, mp_tensor *next,
                 char *err);

// As mp_pullback for one input; with keep the graph stays for another call.
int mp_pullback_keep(mp_tensor y, mp_tensor dy, mp_tensor input, int keep, mp_tensor *result, char *err);

// logits [N K] in the dtype of x, as a function of x (new). They were computed in float16 from leaf, a float16 copy of x; see Scope.InFloat16.
int mp_scaled_backward(mp_tensor x, mp_tensor leaf, mp_tensor logits, mp_tensor scale, int coupled, mp_tensor *result, char *err);

#ifdef __cplusplus
}
#endif
