#!/usr/bin/env bash
# Makes the GPU bundle of the wheel that `make wheel` built, and uses it as on a GPU machine: with Python 3.12 and an installed torch, and
# without this checkout. It exports a network, and trains it with a traced method on the simulated GPU.
#
# Exit status 75: Python 3.12, its torch or user namespaces are not available.
set -euo pipefail
cd "$(dirname "$0")/../.."

root=$PWD
site=$(dirname "$(realpath "${LIBTORCH:-build/site/torch}")")
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

install_torch() {
	local PATH=$dir/python:$PATH
	python3 python/fetch.py pip install --quiet --no-compile --no-deps --target "$dir/site" torch==2.11.0 || return
	(cd "$site" && cp --parents nvidia/*/lib/lib{cudart,cupti}.so* "$dir/site") || return
	scripts/setup/venv.sh "$dir/venv" "$dir/site"
}

python=$(PYENV_VERSION=3.12 python3.12 -c 'import sys; print(sys.executable)') || exit 75
unshare --map-root-user --mount true || exit 75
mkdir "$dir/python"
ln -s "$python" "$dir/python/python3"
install_torch &
make --no-print-directory --old-file wheel gpu-bundle gpu-pretend || { wait && exit 1; }
wait $! || exit 75

tar -C "$dir" -xf mp-gpu-bundle.tar.xz
cp -r --parents test/pretendgpu/run.sh scripts/ci/gpusmoke.sh build/pretend/{driver,lib/libpretendoperations.so} "$dir"
cp examples/methods/pairing.py "$dir/mp-gpu/"
cp build/pretend/lib/libmpcuda.so "$dir/mp-gpu/mp_trainer/lib/"
cd "$dir"
export PATH=$dir/mp-gpu/bin:$PATH MP_PYTHON=$dir/venv/bin/python XDG_CACHE_HOME=$dir/cache PIP_NO_INDEX=1
unset LIBTORCH LD_LIBRARY_PATH PYTHONPATH

# These files cannot be loaded, so mp starts only if it prefers its own libraries to the machine's.
mkdir unusable
touch unusable/{libstdc++.so.6,libgcc_s.so.1,libjpeg.so.{8,62}}
MP_PYTHON='' PATH=$dir/python:$PATH PYTHONPATH=$dir/site LD_LIBRARY_PATH=$dir/unusable LD_BIND_NOW=1 mp version

cat >mp-gpu/own.py <<'PY'
import os

from mp_trainer import export, program
from torch import nn

assert program() == os.path.abspath("mp-gpu/bin/mp"), program()
net = nn.Sequential(nn.Conv2d(3, 8, 3, stride=4), nn.BatchNorm2d(8), nn.ReLU(), nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(8, 2))
export(net, "own.safetensors", mean=0, std=1)
PY
unshare --map-root-user --mount bash -eus "$root" <<'SH'
mount -t tmpfs hidden "$1"
"$MP_PYTHON" mp-gpu/own.py
test/pretendgpu/run.sh scripts/ci/gpusmoke.sh --model "$PWD/own.safetensors" --training-method "$PWD/mp-gpu/pairing.py:pairing"
SH
echo "mp-gpu-bundle.tar.xz exports and trains with Python 3.12"
