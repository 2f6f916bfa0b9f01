#!/usr/bin/env bash
# Prints yes where NVIDIA's driver has a GPU for this process: on the machine itself, in a container, under WSL2. It is for make, before mp is
# compiled; `mp doctor` says why there is none.
python3 -c 'import ctypes, sys; sys.exit(ctypes.CDLL("libcuda.so.1").cuInit(0))' 2>/dev/null && echo yes
exit 0
