#!/usr/bin/env bash
# Builds the wheel, installs it in a fresh virtual environment outside this folder, and uses it there as people do: smoke.sh and a
# network exported from PyTorch. libtorch is the one that make has fetched.
#
# Exit status 75: pip could not fetch what builds a wheel.
set -euo pipefail
cd "$(dirname "$0")/../.."

root=$PWD
site=$(dirname "$(realpath "${LIBTORCH:-build/site/torch}")")
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

PYTHONPATH=python python3 -m unittest --quiet --buffer test_libtorch test_package test_version test_wheels
python3 python/fetch.py pip download --quiet --no-deps --dest "$dir/index" hatchling 2>/dev/null || exit 75
make --no-print-directory wheel
wheel=$(realpath mp_trainer-*.whl)

contents=$(python3 -m zipfile --list "$wheel")
for file in lib/libmpcuda.so lib/libstdc++.so.6 libtorch.txt gpu.txt py.typed $(find python/mp_trainer -name '*.py' -printf '%P\n'); do
	grep -qF "mp_trainer/$file " <<<"$contents" || { echo "$wheel does not contain $file" >&2 && exit 1; }
done
# Without a GPU, the build survives a failing CUDA compiler.
MAKEFLAGS="GPU= NVCC=false GPUOBJ=$dir/cuda JOBS=1" python3 python/fetch.py pip wheel --quiet --no-deps --wheel-dir "$dir/without-cuda" .
python3 -m venv "$dir/venv"
"$dir/venv/bin/python" python/fetch.py pip install --quiet --no-compile "$wheel"
cd "$dir"
export PATH=$dir/venv/bin:$PATH PYTHONPATH=$site XDG_CACHE_HOME=$dir/cache
unset LIBTORCH LD_LIBRARY_PATH

wants() { # wants WHAT TEXT IN: it is there
	case $3 in *"$2"*) ;; *) echo "$1: want \"$2\", got: $3" >&2 && exit 1 ;; esac
}
version=$(python "$root/python/version.py")
wants "the program's version" "mp $version," "$(mp version)"
wants "the wheel's version" " $(basename "$wheel" | cut -d- -f2) " " $version ${version%+*} "
wants "the program's libraries" "$dir/venv/" "$(mp doctor | grep libmpops)"
wants "libjpeg" "$dir/venv/" "$(mp doctor | grep libjpeg)"
wants "the program's path" "mp " "$(python -c 'import mp_trainer, subprocess; print(subprocess.check_output([mp_trainer.program(), "version"], text=True))')"

small=(--epochs 1 --image-size 64 --http none --quiet)
mp data synth images --classes 2 --train-images 32 --val-images 8 --quiet
"$root/scripts/ci/smoke.sh"

if [ -x "$root/build/venv/bin/python" ]; then
	# Besides the wheel's declared dependencies, this Python gets only torch and what torch requires (scripts/setup/venv.sh).
	mkdir -p torchdeps/site
	ln -s "$root/build/venv/empty" torchdeps/
	ln -s "$root"/build/venv/site/{sitecustomize.py,filelock,fsspec,jinja2,markupsafe,mpmath,networkx,sympy,typing_extensions.py} torchdeps/site/
	PYTHONPATH=$dir/torchdeps/site:$site PYTHONDONTWRITEBYTECODE= PYTHONPYCACHEPREFIX=$root/build/venv/compiled python - <<'PY'
from torch import nn

from mp_trainer import export

export(nn.Sequential(nn.Conv2d(3, 8, 3, stride=4), nn.BatchNorm2d(8), nn.ReLU(), nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(8, 2)), "own.safetensors")
PY
	mp train images --model own.safetensors --name own "${small[@]}"
	wants "the exported network's evaluation" "top-1" "$(mp evaluate images --checkpoint runs/*-own)"
fi

python "$root/python/fetch.py" pip install --quiet --no-compile --no-deps --force-reinstall without-cuda/*.whl
wants "the failed CUDA build" "the CUDA build failed" "$(mp doctor)"
echo "$(basename "$wheel") installs, trains, attacks and exports"
