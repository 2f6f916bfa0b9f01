// Functions compiled twice, for processors with AVX2 and for all others.
#pragma once

#include <cstring>

#include "dispatch.h"

#define MP_INLINE [[gnu::always_inline]] inline

namespace mp {

// Calls f, which must be MP_INLINE, as this processor takes least time for it. It is never inlined: one call is for many elements.
template <auto f>
struct Clones;
template <class... A, void (*f)(A...)>
struct Clones<f> {
  void operator()(A... a) const { may_use_avx2() ? wide(a...) : narrow(a...); }

#if defined(__x86_64__)
  [[gnu::noinline, gnu::target("avx2")]] static void wide(A... a) { f(a...); }
#else
  static void wide(A... a) { f(a...); }
#endif
  [[gnu::noinline]] static void narrow(A... a) { f(a...); }
};

}  // namespace mp
