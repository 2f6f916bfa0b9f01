// Packed convolutions, pooling, channel shuffle and the layers of squeeze-and-excitation, for float32 on a CPU with AVX2; ../ops.h says how the boundary works.
// A result is null where there is no kernel for the arguments.
#pragma once

#include "../ops.h"

#ifdef __cplusplus
extern "C" {
#endif

typedef struct mp_packed_layer mp_packed_layer;

int mp_has_packed_layers(void);

// layer (new) is a convolution with w [Co Ci/groups K K], or a linear layer with w [Co Ci]. b [Co] may be null. w must not change
// while the layer is in use. w and b get gradients if they require them and autograd is enabled.
int mp_packed_layer_new(mp_tensor w, mp_tensor b, int64_t stride, int64_t padding, int64_t groups, int32_t free_rounding, mp_packed_layer **layer, char *err);
// An autograd graph keeps its layers alive.
void mp_packed_layer_free(mp_packed_layer *layer);

// y (new) = activation(layer(x) + residual), channels last for a convolution. residual may be null.
int mp_packed_layer_apply(mp_packed_layer *layer, mp_tensor x, mp_tensor residual, int32_t activation, mp_tensor *y, char *err);

// See ops.Pooling.
typedef struct {
  int64_t kernel, stride, padding;
  int32_t ceil_mode, averages, counts_padding;
} mp_pooling;

// y (new) = max_pool2d or avg_pool2d of x [N C H W], with the same bits as libtorch's in both passes.
int mp_pool(mp_tensor x, mp_pooling pooling, mp_tensor *y, char *err);

// See ops.PackedStage.
typedef struct {
  mp_packed_layer *layer;
  int32_t activation;
  mp_pooling pooling;
} mp_packed_stage;

// See ops.Scope.ApplyPipeline. gate and residual may be null, and y is new.
int mp_packed_pipeline(const mp_packed_stage *stages, int count, mp_tensor x, mp_tensor gate, mp_tensor residual, mp_tensor *y, char *err);
// See ops.Scope.ConcatenatePacked. There are count inputs, and y is new.
int mp_packed_concatenate(const mp_packed_stage *stages, int count, const mp_tensor *inputs, mp_tensor *y, char *err);

// y (new) [N 2C H W] has the channels of a and b [N C H W] in turn.
int mp_interleave_channels(mp_tensor a, mp_tensor b, mp_tensor *y, char *err);

// y (new) [N C 1 1] = the mean of each map of x [N C H W].
int mp_spatial_mean(mp_tensor x, mp_tensor *y, char *err);
// y (new) = x [N C H W] times gate [N C 1 1]. With may_overwrite, it is stored in x unless a gradient is needed.
int mp_channel_gate(mp_tensor x, mp_tensor gate, int32_t may_overwrite, mp_tensor *y, char *err);

#ifdef __cplusplus
}
#endif
