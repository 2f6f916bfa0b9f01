#!/usr/bin/env bash
# Runs a program of mp's on the pretend GPUs that `make gpu-pretend` built, with the environment that Environ makes for tests.
#
#   PRETEND_GPUS=2 test/pretendgpu/run.sh ./mp doctor     pretendgpu.go has the other variables
set -euo pipefail

built=$(cd "$(dirname "$0")/../../build/pretend" && pwd)
shopt -s nullglob
libraries=("$built"/driver/*.so.*)
if [ ${#libraries[@]} = 0 ]; then echo "no pretend GPU in $built: run make gpu-pretend" >&2 && exit 1; fi
preload=$(IFS=: && echo "${libraries[*]}")
export LD_LIBRARY_PATH=$built/lib:${LD_LIBRARY_PATH:-}
LD_PRELOAD=$preload exec "$@"
