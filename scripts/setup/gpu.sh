#!/usr/bin/env bash
# Prints yes where NVIDIA's driver has a GPU for this process: on the machine itself, in a container, under WSL2. It is for make, before mp is
# compiled; `mp doctor` says why there is none.
#
#   scripts/setup/gpu.sh [MAJOR]    the driver must also run this version of CUDA
version=$(python3 -c '
import ctypes, sys
driver, version = ctypes.CDLL("libcuda.so.1"), ctypes.c_int()
if driver.cuInit(0) or driver.cuDriverGetVersion(ctypes.byref(version)):
    sys.exit(1)
print(version.value // 1000)' 2>/dev/null) || exit 0
if [ "$version" -ge "${1:-0}" ]; then
	echo yes
else
	echo "NVIDIA's driver runs CUDA $version, so CUDA $1 is not downloaded. To use the GPU, install driver 580 or newer, or see docs/install.md#cuda-12" >&2
fi
