#!/usr/bin/env bash
# Patches the headers of the downloaded CUDA 13.0 for glibc 2.42 and later, which declares rsqrt and rsqrtf as noexcept. CUDA 13.2 has this
# fix, but driver 580 cannot compile its PTX for newer GPUs. Running it again changes nothing.
#
#   scripts/setup/cudaheaders.sh TOOLKIT
set -euo pipefail

header=$1/include/crt/math_functions.h
if grep -q MP_RSQRT_THROW "$header"; then exit 0; fi

{
	cat <<'END'
#include <features.h>
#if __GLIBC_PREREQ(2, 42)
#define MP_RSQRT_THROW __THROW
#else
#define MP_RSQRT_THROW
#endif
END
	sed -E 's/^(extern .* rsqrtf?\((double|float) x\));/\1 MP_RSQRT_THROW;/' "$header"
} >"$header.new"
mv "$header.new" "$header"
