// The table of kernels for the instruction set that the Makefile compiles this file for.
#include "kernels.h"

#include "activation.h"
#include "depthwise.h"
#include "multiply.h"
#include "panels.h"
#include "pooling.h"
#include "rows.h"
#include "transforms.h"

namespace mp::packed {

#ifdef __AVX512F__
#define MP_KERNELS kAvx512Kernels
#else
#define MP_KERNELS kAvx2Kernels
#endif

constexpr Kernels MP_KERNELS{
    .pack_panels = pack_panels,
    .multiply = multiply,
    .apply_slopes = apply_slopes,
    .gather_patches = gather_patches,
    .scatter_patches = scatter_patches,
    .transform_weights = transform_weights,
    .transform_input = transform_input,
    .transform_gradient = transform_gradient,
    .transform_output = transform_output,
    .depthwise = depthwise,
    .depthwise_input_gradient = depthwise_input_gradient,
    .depthwise_weight_gradient = depthwise_weight_gradient,
    .max_pool = max_pool,
    .max_pool_gradient = max_pool_gradient,
    .sum_windows = sum_windows,
    .sum_windows_gradient = sum_windows_gradient,
    .divide_by_windows = divide_by_windows,
    .interleave = interleave,
    .deinterleave = deinterleave,
    .sum_rows = sum_rows,
    .scale_rows = scale_rows,
};

}  // namespace mp::packed
