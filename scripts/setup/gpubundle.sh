#!/usr/bin/env bash
# Makes ./mp-gpu-bundle.tar.xz of a wheel: the folder mp-gpu, whose bin/mp runs with an installed torch.
#
#   scripts/setup/gpubundle.sh WHEEL
set -euo pipefail

wheel=$(realpath "$1")
cd "$(dirname "$0")/../.."
bundle=mp-gpu-bundle.tar.xz
limit_mib=25
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

# The layout of `pip install --target`, in which mp_trainer.program finds bin/mp.
root=$dir/mp-gpu
mkdir -p "$root/bin"
python3 -m zipfile -e "$wheel" "$root"
cat >"$root/bin/mp" <<'PY'
#!/bin/sh
# The shell runs the next line, which is a string to Python.
''':'; exec "${MP_PYTHON:-python3}" "$0" "$@" #'''
import os
import sys

if sys.version_info < (3, 12):
    sys.exit("mp: this needs Python 3.12 or later: set MP_PYTHON to the interpreter that has torch 2.11")
sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.realpath(__file__))))
from mp_trainer import libtorch, main

if not libtorch.there():
    sys.exit(f"mp: {sys.executable} has no suitable torch {libtorch.VERSION}: set MP_PYTHON to the interpreter that has it")
main()
PY
chmod 755 "$root/bin/mp" "$root/mp_trainer/bin/mp"

rm -f $bundle
tar -C "$dir" --owner 0 --group 0 --sort name -c mp-gpu | xz --threads 0 --x86 --lzma2 >"$dir/$bundle"
size=$(stat -c %s "$dir/$bundle")
if [ "$size" -gt $((limit_mib << 20)) ]; then
	echo "$bundle would have $size bytes, more than $limit_mib MiB: compile for fewer GPUs, as with GENERATIONS=90a" >&2
	exit 1
fi
mv "$dir/$bundle" .
du -h $bundle
