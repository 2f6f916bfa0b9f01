#!/usr/bin/env bash
# Trains, evaluates, attacks and exports with the mp on PATH, in a temporary folder.
#
#   scripts/ci/smoke.sh [EXTENSION...]    further formats to export, which need PyTorch
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"

# Lazy binding would hide a function that the compiler omitted, until its first call.
LD_BIND_NOW=1 mp version
mp data synth images --classes 2 --train-images 32 --val-images 8 --quiet
mp train images --model scenenet --name smoke --epochs 1 --image-size 64 --http none --quiet
mp evaluate images --checkpoint smoke | grep top-1
mp attack smoke --attack fgsm --eps 4/255 --images 4 | grep -i fgsm
for extension in safetensors "$@"; do
	mp export smoke "model.$extension"
	test -s "model.$extension"
done
image=$(find images -name '*.jpg' -print -quit)
mp predict smoke "$image" >run.txt
mp predict "$image" --checkpoint model.safetensors >exported.txt
test -s run.txt
diff run.txt exported.txt
