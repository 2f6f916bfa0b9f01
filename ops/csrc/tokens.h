// The layers of transformers, each with a graph of one node; ops.h says how the boundary works.
//
// They are there for float32 on a CPU with AVX2. For anything else, wrong shapes too, the results are null: the caller composes them of ATen's
// operations. All results are new.
#pragma once

#include "ops.h"

#ifdef __cplusplus
extern "C" {
#endif

// y [... E] = x [... D] times w [E D] transposed, plus b [E] (may be null), through GELU where that is set.
int mp_fused_linear(mp_tensor x, mp_tensor w, mp_tensor b, int32_t gelu, mp_tensor *y, char *err);

// sum = x + residual, both [... D], and y = its layer norm with w and b [D]. Where residual is null, so is sum, and y is the norm of x.
int mp_fused_layer_norm(mp_tensor x, mp_tensor residual, mp_tensor w, mp_tensor b, double eps, mp_tensor *y, mp_tensor *sum, char *err);

// y [B A T D] = softmax(q kT / sqrt(D)) v of qkv [3 B A T D], which is read where it lies; its gradient lies likewise, and y as [B T A D].
int mp_fused_attention(mp_tensor qkv, mp_tensor *y, char *err);

#ifdef __cplusplus
}
#endif
