#!/usr/bin/env bash
# Tests the Python side with another torch than the one that mp is linked against, in an environment with the wheel of `make wheel`.
#
#   scripts/ci/torchcheck.sh oldest|newest
set -euo pipefail
cd "$(dirname "$0")/../.."

case ${1:-} in
oldest) torch=torch==$(sed -n 's/.*"torch>=\([0-9.]*\)".*/\1/p' pyproject.toml) ;;
newest) torch=torch ;;
*) echo "usage: scripts/ci/torchcheck.sh oldest|newest" >&2 && exit 64 ;;
esac
root=$PWD
dir=$(mktemp -d "$root/build/torch-XXXXXX") # /tmp may be smaller than CUDA
trap 'rm -rf "$dir"' EXIT

python3 -m venv "$dir/venv"
export PATH=$dir/venv/bin:$PATH XDG_CACHE_HOME=$dir/cache
unset MP_PYTHON PYTHONPATH
# No torchvision, which would hold torch back to the version that it requires.
python python/fetch.py pip install --quiet --no-cache-dir "$torch" onnx onnxscript onnxruntime pillow mp_trainer-*.whl
python -c 'import torch; print("torch", torch.__version__)'

(cd python && python -m unittest test_export*.py test_method.py test_onnx.py test_api.py)
scripts/ci/smoke.sh pt2 onnx
cd "$dir"
mp data synth images --classes 2 --train-images 16 --val-images 4 --quiet
mp train images --model resnet8 --training-method "$root/examples/methods/gradalign.py:gradalign" --epochs 1 --image-size 32 --http none --quiet
