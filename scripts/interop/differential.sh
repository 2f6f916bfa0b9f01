#!/usr/bin/env bash
# Runs the differential test of ./mp against PyTorch. It keeps Pillow and torchvision in build/differential.
#
#   scripts/interop/differential.sh [--seed N] [--cases N] [--first N]
set -euo pipefail
cd "$(dirname "$0")/../.."

packages=scripts/requirements/differential.txt dir=$PWD/build/differential
if ! cmp -s $packages "$dir/packages.txt"; then
	rm -rf "$dir"
	python3 python/fetch.py pip install --quiet --no-deps --target "$dir" -r $packages
	cp $packages "$dir/packages.txt"
fi
# build/venv/bin/python sets PYTHONPATH itself.
start='import sys; sys.path[:0] = sys.argv[1:4]; del sys.argv[1:4]; import run; sys.exit(run.main())'
exec build/venv/bin/python -c "$start" app/eval/testdata/differential python "$dir" "${MP:-./mp}" "$@"
