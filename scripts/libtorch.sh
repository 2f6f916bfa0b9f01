#!/usr/bin/env bash
# Extracts libtorch and CUDA from PyPI's wheels into DIR/torch (libraries, headers and the Python package, see scripts/setup/venv.sh) and
# DIR/nvidia, where libtorch looks for CUDA. Python is needed for the download only.
#
#   scripts/libtorch.sh DIR PART      the wheels of scripts/wheels/PART.txt: libtorch, gpu, nvcc or nccl
#   scripts/libtorch.sh check PART    only reports which wheels the index has; exit status 1 if some are missing, 75 if all are
set -euo pipefail

here=$(dirname "$0")
list=$here/wheels/${2:-}.txt
if [ ! -e "$list" ]; then
	echo "usage: scripts/libtorch.sh DIR|check libtorch|gpu|nvcc|nccl" >&2
	exit 64
fi
if [ "$1" = check ]; then exec python3 "$here/../python/fetch.py" check "$list"; fi
exec python3 "$here/../python/fetch.py" unpack "$list" "$1"
