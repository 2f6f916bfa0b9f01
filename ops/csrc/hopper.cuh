// The PTX instructions of compute capability 9.0 that foldedconv.cu uses: barriers in shared memory, the tensor copy engine (TMA)
// and the matrix products of warpgroups. Addresses of 32 bits are in shared memory.
#pragma once

#include <cuda.h>
#include <stdint.h>

namespace mp::hopper {

constexpr int kWarpgroup = 128;  // threads
constexpr int kRowBytes = 128;   // of an operand in shared memory, which is swizzled over this length
constexpr int kStepBytes = 32;   // of a row that one product sums over
constexpr int kProductRows = 64;

// The formats of a product's first operand. The second is e4m3 unless both are bfloat16.
enum class Format { bf16, e4m3, e5m2 };

#ifdef __CUDA_ARCH_FEAT_SM90_ALL

__device__ inline void init_barrier(uint32_t barrier, int arrivals) { asm volatile("mbarrier.init.shared::cta.b64 [%0], %1;" ::"r"(barrier), "r"(arrivals)); }

__device__ inline void publish_barriers() { asm volatile("fence.mbarrier_init.release.cluster;\nfence.proxy.async.shared::cta;" ::: "memory"); }

__device__ inline void arrive(uint32_t barrier) { asm volatile("mbarrier.arrive.shared::cta.b64 _, [%0];" ::"r"(barrier) : "memory"); }

__device__ inline void arrive_expecting(uint32_t barrier, int bytes) {
  asm volatile("mbarrier.arrive.expect_tx.shared::cta.b64 _, [%0], %1;" ::"r"(barrier), "r"(bytes) : "memory");
}

__device__ inline void await_phase(uint32_t barrier, uint32_t parity) {
  asm volatile("{\n.reg .pred done;\nagain:\nmbarrier.try_wait.parity.shared::cta.b64 done, [%0], %1;\n@!done bra again;\n}" ::"r"(barrier), "r"(parity) : "memory");
}

// Two warpgroups take turns through the named barriers 1 and 2.
__device__ inline void await_turn(int warpgroup) { asm volatile("bar.sync %0, 256;" ::"r"(1 + warpgroup) : "memory"); }
__device__ inline void pass_turn(int warpgroup) { asm volatile("bar.arrive %0, 256;" ::"r"(2 - warpgroup) : "memory"); }

// Lets the stream's next kernel start up, and waits for the results of the previous one.
__device__ inline void await_previous_kernel() { asm volatile("griddepcontrol.launch_dependents;\ngriddepcontrol.wait;" ::: "memory"); }

__device__ inline void copy_box(uint32_t to, const CUtensorMap &map, uint32_t barrier, int4 at) {
  asm volatile("cp.async.bulk.tensor.4d.shared::cluster.global.mbarrier::complete_tx::bytes [%0], [%1, {%3, %4, %5, %6}], [%2];" ::"r"(to), "l"(&map), "r"(barrier),
               "r"(at.x), "r"(at.y), "r"(at.z), "r"(at.w)
               : "memory");
}

// Copies consecutive pixels, from {channel, column, row, image} on, each moved by the same number of columns and rows.
__device__ inline void copy_pixels(uint32_t to, const CUtensorMap &map, uint32_t barrier, int4 at, int columns, int rows) {
  asm volatile("cp.async.bulk.tensor.4d.shared::cluster.global.im2col.mbarrier::complete_tx::bytes [%0], [%1, {%3, %4, %5, %6}], [%2], {%7, %8};" ::"r"(to),
               "l"(&map), "r"(barrier), "r"(at.x), "r"(at.y), "r"(at.z), "r"(at.w), "h"(static_cast<uint16_t>(columns)), "h"(static_cast<uint16_t>(rows))
               : "memory");
}

__device__ inline void prefetch_to_l2(const void *address) { asm volatile("prefetch.global.L2 [%0];" ::"l"(address)); }

__device__ inline float approximate_tanh(float x) {
  asm("tanh.approx.f32 %0, %0;" : "+f"(x));
  return x;
}

// Returns the descriptor of an operand whose rows have kRowBytes, and whose groups of 8 rows start pitch rows apart. The swizzle is a
// function of the address, so a group may start at any row.
__device__ inline uint64_t describe_operand(uint32_t address, uint32_t pitch) {
  constexpr uint64_t kSwizzle128 = 1ull << 62, kUnusedStride = 1 << 16;
  return kSwizzle128 | uint64_t{pitch * kRowBytes >> 4} << 32 | kUnusedStride | (address & 0x3FFFF) >> 4;
}

__device__ inline void begin_products() { asm volatile("wgmma.fence.sync.aligned;" ::: "memory"); }
__device__ inline void commit_products() { asm volatile("wgmma.commit_group.sync.aligned;" ::: "memory"); }

template <int kPending>
__device__ void await_products() {
  asm volatile("wgmma.wait_group.sync.aligned %0;" ::"n"(kPending) : "memory");
}

// Keeps the compiler from moving uses of the sums across the asynchronous products.
template <int kRows, int kCount>
__device__ void pin_sums(float (&sums)[kRows][kCount]) {
#pragma unroll
  for (int i = 0; i < kRows * kCount; i++) asm volatile("" : "+f"(sums[i / kCount][i % kCount])::"memory");
}

#define MP_SUMS_4(i) "+f"(sums[i]), "+f"(sums[(i) + 1]), "+f"(sums[(i) + 2]), "+f"(sums[(i) + 3])
#define MP_SUMS_16(i) MP_SUMS_4(i), MP_SUMS_4((i) + 4), MP_SUMS_4((i) + 8), MP_SUMS_4((i) + 12)
#define MP_SUMS_N64 MP_SUMS_16(0), MP_SUMS_16(16)
#define MP_SUMS_N128 MP_SUMS_N64, MP_SUMS_16(32), MP_SUMS_16(48)
#define MP_SUMS_N160 MP_SUMS_N128, MP_SUMS_16(64)
#define MP_LIST_N64 "%2,%3,%4,%5,%6,%7,%8,%9,%10,%11,%12,%13,%14,%15,%16,%17,%18,%19,%20,%21,%22,%23,%24,%25,%26,%27,%28,%29,%30,%31,%32,%33"
#define MP_LIST_N128 MP_LIST_N64 ",%34,%35,%36,%37,%38,%39,%40,%41,%42,%43,%44,%45,%46,%47,%48,%49,%50,%51,%52,%53,%54,%55,%56,%57,%58,%59,%60,%61,%62,%63,%64,%65"
#define MP_LIST_N160 MP_LIST_N128 ",%66,%67,%68,%69,%70,%71,%72,%73,%74,%75,%76,%77,%78,%79,%80,%81"
// The descriptors count as outputs only so that their numbers do not depend on n.
#define MP_PRODUCT(n, format, types, transposes)                                                                          \
  if constexpr (kColumns == n && kFormat == Format::format)                                                               \
  asm volatile("wgmma.mma_async.sync.aligned.m64n" #n types " {" MP_LIST_N##n "}, %0, %1, 1, 1, 1" transposes ";" \
               : "+l"(a), "+l"(b), MP_SUMS_N##n)
#define MP_PRODUCTS(n)                                  \
  MP_PRODUCT(n, bf16, "k16.f32.bf16.bf16", ", 0, 0"); \
  MP_PRODUCT(n, e4m3, "k32.f32.e4m3.e4m3", "");       \
  MP_PRODUCT(n, e5m2, "k32.f32.e5m2.e4m3", "")

// Starts to add the product of a [kProductRows kStepBytes] and the transpose of b [kColumns kStepBytes] to sums. Of every 8 columns,
// a thread has those from 2 (lane % 4) on: two in row 16 warp + lane / 4, and then two in the row 8 below.
template <Format kFormat, int kColumns>
__device__ void multiply(float (&sums)[kColumns / 2], uint64_t a, uint64_t b) {
  MP_PRODUCTS(64);
  MP_PRODUCTS(128);
  MP_PRODUCTS(160);
}

#endif

}  // namespace mp::hopper
