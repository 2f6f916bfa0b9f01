#!/usr/bin/env bash
# Trains on GPU 0 with the mp on PATH, in a temporary folder. It fails unless mp's CUDA kernels are loaded.
#
#   test/pretendgpu/run.sh scripts/ci/gpusmoke.sh OPTION...    options of mp train
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"

mp data synth images --classes 2 --train-images 32 --val-images 8 --quiet
mp train images --device 0 --precision fp32 --epochs 1 --image-size 32 --batch-size 4 --pictures=false --http none --verbose "$@" 2>&1 | tee log
# Without its kernels mp trains too, but captures no graph.
grep -q 'training steps run as a CUDA graph' log || { echo "no CUDA graph was captured: see above" >&2 && exit 1; }
