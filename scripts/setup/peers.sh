#!/usr/bin/env bash
# Makes build/pretrained/bin/python: build/venv's interpreter with mp_trainer and the libraries that tests compare mp with.
# Does nothing if it exists with these versions.
set -euo pipefail
cd "$(dirname "$0")/../.."

dir=build/pretrained
wanted=$(cat scripts/requirements/peers{,-torch}.txt)
if [ "$(cat "$dir/packages.txt" 2>/dev/null)" = "$wanted" ]; then exit 0; fi

rm -rf "$dir"
mkdir -p "$dir/bin"
pip=(python3 python/fetch.py pip install --quiet --no-compile --no-warn-conflicts --target "$dir/site")
"${pip[@]}" -r scripts/requirements/peers.txt
"${pip[@]}" --no-deps -r scripts/requirements/peers-torch.txt
python=$(build/venv/bin/python -c 'import sys; print(sys.executable)')
torch_path=$(build/venv/bin/python -c 'import os; print(os.environ["PYTHONPATH"])')
cat >"$dir/bin/python" <<SH
#!/bin/sh
PYTHONPATH="$PWD/python:$torch_path:$PWD/$dir/site" PYTHONDONTWRITEBYTECODE= PYTHONPYCACHEPREFIX="$PWD/build/venv/compiled" exec "$python" "\$@"
SH
chmod +x "$dir/bin/python"
echo "$wanted" >"$dir/packages.txt"
