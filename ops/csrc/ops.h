// The C boundary of package ops: opaque handles, integers and floats; every call returns a status and never throws.
//
// A tensor handle is an at::Tensor*, the same as gotorch's, so both libraries pass the same tensors. A result marked
// "new" belongs to the caller, who frees it with mp_tensor_free. A status other than MP_OK comes with a message in err,
// a buffer of MP_ERR bytes that the caller supplies.
#pragma once

#include <stddef.h>
#include <stdint.h>

#include "../pixel/csrc/pixel.h"

#ifdef __cplusplus
extern "C" {
#endif

enum { MP_OK = 0, MP_FAILED = 1 };
enum { MP_ERR = 1024 };

typedef void *mp_tensor;

// One argument of an ATen operation.
enum { MP_NONE, MP_TENSOR, MP_INT, MP_FLOAT, MP_BOOL, MP_INTS, MP_TENSORS, MP_BOOLS, MP_DEVICE, MP_TEXT };
typedef struct {
  int32_t kind;
  int32_t n;          // length of ints or tensors
  int64_t i;          // MP_INT, MP_BOOL; MP_DEVICE: index of the GPU, -1 for the CPU
  double f;           // MP_FLOAT
  mp_tensor t;        // MP_TENSOR, borrowed; null is an undefined tensor (None)
  const int64_t *ints;  // MP_INTS, MP_BOOLS
  mp_tensor *tensors;   // MP_TENSORS, borrowed
  const char *text;     // MP_TEXT, of n bytes
} mp_value;

// Calls the ATen operation `name` with overload `overload` ("" for the default) through the dispatcher, autograd
// included. Arguments left out at the end take the schema's defaults. results: new tensors, max of them at most; an
// undefined result is null; *n is how many the operation has, where a list counts as its elements.
int mp_call(const char *name, const char *overload, const mp_value *args, int nargs, mp_tensor *results, int max, int *n,
            char *err);

// d loss / d inputs[i] for a scalar loss, into results (new). Computes nothing for other leaves. An input that the loss
// does not depend on is an error naming its index, unless allow_unused: then its result is null.
int mp_grad(mp_tensor loss, const mp_tensor *inputs, int n, int allow_unused, mp_tensor *results, char *err);

// d loss / d leaves[i] into views[i], a view of a flat buffer that starts at its element offsets[i] (ascending), each as
// soon as the backward pass has it; zeros where the loss does not depend on the leaf. *final_from (any thread may load it
// meanwhile, atomically) falls as the buffer's end fills: elements *final_from.. are written, on a GPU by work that has
// finished. Null: nobody looks, and the call does not wait for a GPU. Frees the graph. Returns when all is written. A leaf must not take part in two such calls at once.
// Unless overflow is 0, it is written in place of NaN and infinity. marks, or null, gets what mp_fixed_begin_exponents waits for on a GPU.
typedef struct mp_marks mp_marks;
// Marks that are captured in a graph are set by each of its launches, and must outlive it.
mp_marks *mp_marks_new(int captured);
void mp_marks_free(mp_marks *marks);
int mp_grad_into(mp_tensor loss, const mp_tensor *leaves, const mp_tensor *views, const int64_t *offsets, int n,
                 int64_t *final_from, mp_marks *marks, double overflow, char *err);

// The pullback of dy, shaped as y: sum of dy * d y / d inputs[i], into results (new). As mp_grad otherwise.
int mp_pullback(mp_tensor y, mp_tensor dy, const mp_tensor *inputs, int n, mp_tensor *results, char *err);

// A leaf that shares memory with t and asks for a gradient (new).
int mp_leaf(mp_tensor t, mp_tensor *result, char *err);
// A tensor over memory that the caller keeps alive; strides may be null (contiguous). result: new.
// A copy of host memory on a GPU, contiguous (new). The memory may change at once, and nobody waits for the GPU.
int mp_upload(const void *data, int dtype, const int64_t *sizes, int dims, int gpu, mp_tensor *result, char *err);
int mp_wrap(void *data, int dtype, const int64_t *sizes, const int64_t *strides, int dims, mp_tensor *result, char *err);
// A view of the flat buffer (1-d): elements offset.. as sizes; channels_last lays a 4-d view out NHWC. result: new.
int mp_view(mp_tensor flat, int64_t offset, const int64_t *sizes, int dims, int channels_last, mp_tensor *result, char *err);
// Copies n tensors one after another into the views given (same shapes, any layout and dtype): gradients into a flat buffer.
int mp_copy_into(const mp_tensor *from, const mp_tensor *views, int n, char *err);
// Copies t, as C-contiguous elements of its own dtype, to bytes of host memory; size must be exact.
int mp_read(mp_tensor t, void *bytes, int64_t size, char *err);
// The address of a contiguous tensor's first element, and its size in bytes.
int mp_data(mp_tensor t, void **data, int64_t *bytes, char *err);
int mp_describe(mp_tensor t, int *dtype, int *device, int *channels_last, int *requires_grad, char *err);
void mp_tensor_free(mp_tensor t);
mp_tensor mp_tensor_share(mp_tensor t);  // a second handle on the same tensor (new)

// Thread-local: whether operations record a graph. Returns the mode before.
int mp_set_grad_enabled(int enabled);
// The intra-op threads of the calling thread.
int mp_set_threads(int n, char *err);
// Whether the CPU has instructions for bfloat16 that the library uses.
// The vector instructions that libtorch uses here, such as AVX2.
const char *mp_cpu_kind(void);
int mp_cpu_bf16(int *yes, char *err);

// dlopens libtorch_cuda.so and our own CUDA library, so that libtorch sees the GPUs. Must come before the first
// tensor operation of the process. Turns TF32 off and PyTorch's strict deterministic mode on.
int mp_open_cuda(const char *torch_cuda, const char *mp_cuda, char *err);
// The versions of the loaded cuDNN and cuBLAS, as their version functions return them; 0: not loaded.
void mp_cuda_versions(int64_t *cudnn, int64_t *cublas);
// Tries a kernel of our own CUDA library, which the process does without from then on where that fails.
int mp_try_own_cuda(int gpu, char *err);
// Makes a GPU the calling thread's, and waits for it: an error says that others have it.
int mp_take_gpu(int gpu, char *err);
// Whether convolutions and matrix products of float32 may round their factors to 10 bits on a GPU.
int mp_tf32(int allow, char *err);
int mp_synchronize(int device, char *err);
// GPU memory in bytes: allocated now, peak since the last reset, free on the device, total.
int mp_cuda_used(int gpu, int64_t *allocated, char *err);  // the first of these, without asking the driver
int mp_cuda_memory(int gpu, int64_t out[4], char *err);

// The CPU allocator: blocks are kept and used again, so that a training step after the first asks nothing of the kernel.
void mp_memory_install(void);
void mp_memory_stats(int64_t *used, int64_t *peak, int64_t *cached);
void mp_memory_reset_peak(void);
void mp_memory_trim(void);
// The most bytes that may be in use from now on: an operation that needs more fails. 0: as many as there are. Returns the limit before.
int64_t mp_memory_limit(int64_t bytes);

// Random numbers (new) in like's shape, dtype and device: a function of the sample's key, int64 [N] on that device, and of the position in the sample
// (C-order of the logical shape). MP_UNIFORM in [-1, 1) and MP_NORMAL have like's layout. MP_MASK is 0 with probability p and else 1 / (1 - p); it
// differs between layers, and like's first dimension may be a multiple of N.
enum { MP_UNIFORM, MP_NORMAL, MP_MASK };
int mp_random(mp_tensor like, mp_tensor keys, int kind, uint64_t layer, double p, mp_tensor *result, char *err);

// One optimizer step over flat float32 buffers [length], length a multiple of MP_BLOCK. Every formula is in update.h.
enum { MP_BLOCK = 16 };
enum { MP_SGD, MP_ADAMW, MP_ASSIGN, MP_DIRECTION };
typedef struct {
  int32_t kind;
  int32_t nesterov;   // SGD
  float rate;         // SGD: learning rate; AdamW: learning rate / (1 - beta1^t)
  float decay_rate;   // AdamW: learning rate
  float beta1;        // SGD: momentum
  float beta2, root, eps;  // AdamW; root is sqrt(1 - beta2^t)
  float rest1, rest2;      // AdamW: 1 - beta1 and 1 - beta2, rounded once
  float follow;       // share by which the average moves towards the weights
  double scale;       // factor of the gradient
  double max_norm;    // limit of the scaled gradient's norm; only where a norm is given
  double skip_norm;   // nothing changes if the norm reaches this; 0: no limit
} mp_rule;
typedef struct {
  mp_tensor weights, grads;  // [length]
  mp_tensor decay;           // [length / MP_BLOCK]: weight decay of a block; MP_ASSIGN needs neither this nor a state
  mp_tensor first, second;   // [length]: the rule's state; SGD has no second
  mp_tensor average;         // [length] or null
  mp_tensor norm;            // float64 [1], the gradient's norm before scaling, or null
  mp_tensor stopped;         // float64: nothing changes where its first element is not 0; or null
} mp_flats;
int mp_update(const mp_rule *rule, const mp_flats *flats, char *err);
// norm (new): float64 [1], the Euclidean norm of grads, in an order of summation that no thread count changes.
int mp_norm(mp_tensor grads, mp_tensor *norm, char *err);
// Whether mp_update and mp_norm have a kernel for the device of t.
int mp_update_kernel(mp_tensor t);

// Whether our CUDA library makes images of records.
int mp_gather_kernel(void);
// mpp_gather on a GPU, into images (as *out says). records: uint8; orders: uint8, n times an index (int32), then n times an
// mpp_warp, which the caller has given to mpp_check. All on one GPU.
int mp_gather(mp_tensor records, mp_tensor orders, int64_t n, const mpp_out *out, mp_tensor images, char *err);

// Host memory (new, uint8) from which a GPU copies by itself.
int mp_stage_room(int64_t bytes, int gpu, mp_tensor *room, char *err);
// A copy of such memory to a GPU, beside what that computes; from any thread. *stage is new. The memory may change when the copy
// has arrived, or is of no more use.
typedef struct mp_stage mp_stage;
int mp_stage_copy(const void *from, int64_t bytes, int gpu, mp_stage **stage, char *err);
// The copy (new, uint8), for what the calling thread asks the GPU for from now on: that waits for its arrival.
int mp_stage_take(mp_stage *stage, mp_tensor *records, char *err);
void mp_stage_free(mp_stage *stage);

// Our own convolution: y [N Co Ho Wo] (new) = x [N Ci H W] cross-correlated with w [Co Ci Kh Kw], plus b [Co] (may be
// null), with a graph. MP_CONV_AUTO picks the implementation; the others are for comparisons: a composition of ATen
// operations, and on the CPU bfloat16 columns widened to float32 or left as they are. MP_CONV_IMAGES is the library's
// convolution on the CPU with our own gradient of x. MP_CONV_TUNED multiplies by product.h; y is null unless x is float32 channels last on a
// CPU with AVX2 but not AVX-512.
enum { MP_CONV_AUTO, MP_CONV_COMPOSED, MP_CONV_WIDE, MP_CONV_NARROW, MP_CONV_IMAGES, MP_CONV_TUNED };
int mp_own_conv2d(mp_tensor x, mp_tensor w, mp_tensor b, int64_t stride, int64_t padding, int how, mp_tensor *y, char *err);

// y [N Co H W] (new) = x [N Ci H W] cross-correlated with w [Co Ci 3 3] at stride 1 and padding 1, plus b [Co] (may be null), by
// Winograd's algorithm with tiles of tile x tile pixels, 2 or 4, with a graph of one node. y is null where there is no
// implementation: the caller asks the library. There is one for float32 on the CPU that lies N H W C, and for such bfloat16 where
// the processor multiplies it and Ci and Co are multiples of 16; w and b are float32. For tile 0 it takes the fastest, and y is
// null where that is the library's. No bit depends on the number of threads.
int mp_winograd_conv2d(mp_tensor x, mp_tensor w, mp_tensor b, int64_t tile, mp_tensor *y, char *err);

// c [B M N] (new) = a [B M K] b [B K N] by product.h, without a graph. If symmetric is set, c is known to be, and only half of it is computed.
// c is null unless they are float32 on a CPU with AVX2.
int mp_batch_product(mp_tensor a, mp_tensor b, int32_t symmetric, mp_tensor *c, char *err);

// 1 if the kernels of folded segments run on the GPU, else 0.
int mp_has_folded_kernels(int gpu);

// The host time of ATen's operations and of autograd's nodes, on all threads and without nested calls. Stopping returns the max
// most expensive ones.
typedef struct {
  char name[400];
  int64_t calls, nanoseconds;
} mp_cost;
int mp_profile_start(char *err);
int mp_profile_stop(mp_cost *rows, int max, int *n, char *err);
// The same for the device time of a GPU's kernels and copies, also inside CUDA graphs. One thread must make both calls. busy is the
// nanoseconds in which at least one of them ran.
int mp_trace_start(char *err);
int mp_trace_stop(mp_cost *rows, int max, int *n, int64_t *busy, char *err);

// The loops of the sum over shards (package allreduce, Kernels), on host memory; n elements in blocks of MP_FIXED_BLOCK that
// share an exponent, the last perhaps short. They cannot fail. No two vectors overlap.
enum { MP_FIXED_BLOCK = 256, MP_FIXED_MAX_DIGITS = 20 };
enum { MP_INT16 = 1, MP_DITHERED8 = 4, MP_DITHERED6 = 8 };  // allreduce.Encoding
typedef struct {
  int bits, step, offset_shards, digits;
  uint8_t digit_starts[MP_FIXED_MAX_DIGITS + 1];
} mp_quantizer;  // allreduce.Quantizer
typedef struct {
  mp_quantizer wide, narrow;
  int64_t narrow_length;
  int narrow_encoding;
} mp_fixed_format;  // allreduce.Format
// allreduce.Kernels.Encode and Decode.
void mp_fixed_encode(uint8_t *encoded, const int32_t *q, int64_t n, int encoding);
void mp_fixed_decode(int32_t *q, const uint8_t *encoded, int64_t n, int encoding);
// allreduce.Kernels.Pack and Unpack, if the processor can. Lengths are in bytes.
typedef struct {
  int integer_bytes, divisor_bytes;
} mp_encoding_layout;
int mp_fixed_can_pack(void);
int64_t mp_fixed_pack(uint8_t *packed, const uint8_t *encoded, int64_t length, mp_encoding_layout layout);
int mp_fixed_unpack(uint8_t *encoded, int64_t length, const uint8_t *packed, int64_t packed_length, mp_encoding_layout layout);
void mp_fixed_exponents(uint8_t *exponents, const float *x, int64_t n);
void mp_fixed_quantize(int32_t *q, const float *x, const uint8_t *exponents, int64_t n, int bits, int offset, int add);
void mp_fixed_dequantize(float *x, const int32_t *q, const uint8_t *exponents, int64_t n, int bits);
void mp_fixed_add(int32_t *dst, const int32_t *src, int64_t n);

typedef struct mp_reading mp_reading;  // a tensor on its way to the host

// Elements lo to hi of n vectors, at least one and float32 on one device, on their way into a sum with others': the greatest
// exponents, and the sum of their integers into host memory, page-locked where it is a GPU's. lo is a multiple of
// MP_FIXED_BLOCK. A GPU does this beside what it computes, as soon as the elements are final: marks tell when, and without marks
// those are final that all that it was asked for before makes. Nobody waits but for the readings.
int mp_fixed_begin_exponents(const mp_tensor *vectors, int n, int64_t lo, int64_t hi, const mp_marks *marks, mp_reading **exponents, char *err);
int mp_fixed_begin_integers(const mp_tensor *vectors, const int *shards, int n, int64_t lo, int64_t hi, const uint8_t *exponents, mp_fixed_format format, int32_t *into,
                            mp_reading **arrived, char *err);
// Copies page-locked host memory into a tensor without waiting for the GPU.
int mp_copy_locked(mp_tensor to, const void *from, int64_t bytes, char *err);
// Copies n elements from page-locked memory to those from lo on, a multiple of MP_FIXED_BLOCK, beside what a GPU computes: as soon as marks say
// that those of this step are final, or without marks all that it was asked for before. What it is asked for after mp_fixed_returned waits for these copies.
int mp_fixed_return(mp_tensor to, int64_t lo, const float *from, int64_t n, const mp_marks *marks, char *err);
int mp_fixed_returned(mp_tensor to, char *err);

// The first `length` elements of n vectors summed as integers, and what they stand for written into sum, without a word to the host:
// what allreduce.SumShards gives a group of one. The first element of stopped, float64, becomes 1 where a term or the sum is no
// finite number; sum is undefined then. All on one device.
int mp_fixed_sum(const mp_tensor *vectors, const int *shards, int n, int64_t length, mp_fixed_format format, mp_tensor sum, mp_tensor stopped, char *err);

// Whether a device can do a whole step by itself: mp_tally, mp_fixed_sum and mp_update have kernels for it.
int mp_steps_alone(int gpu);
// Counts how a shard did, into report (float64) from element `at` on: images [N] whose label had the greatest of the logits [N K],
// or one of the five greatest, and their mean loss. limbs [32] gets the tally as it travels in a sum, with a hash, int64 [1].
// The report's first element becomes 1 where the loss is no finite number.
int mp_tally(mp_tensor logits, mp_tensor labels, mp_tensor loss, mp_tensor hash, mp_tensor report, int64_t at, mp_tensor limbs, char *err);
// Copies a tensor as it will be after all that the device was asked for, without waiting; mp_read_arrived waits for the copy, and
// does no more where bytes is null.
int mp_read_later(mp_tensor t, mp_reading **reading, char *err);
int mp_read_arrived(mp_reading *reading, void *bytes, int64_t size, char *err);
void mp_reading_free(mp_reading *reading);

// How long a device works on what the calling thread asks it for between start and stop. Read waits for it and frees the clock.
typedef struct mp_clock mp_clock;
int mp_clock_start(int gpu, mp_clock **clock, char *err);
int mp_clock_stop(mp_clock *clock, char *err);
int mp_clock_read(mp_clock *clock, double *seconds, char *err);

#ifdef __cplusplus
}
#endif
