#!/usr/bin/env bash
# Compares Hugging Face models and their exports with timm, transformers and onnxruntime, and runs the examples. Downloads 700 MB of models.
# SEEDS selects the random models of the round trip.
set -euo pipefail
cd "$(dirname "$0")/../.."

scripts/setup/peers.sh
root=$PWD site=$PWD/build/examples
if [ ! -d "$site/optuna" ]; then
	python3 python/fetch.py pip install --quiet --upgrade --target "$site" -r scripts/requirements/examples.txt
fi
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
# The interpreter and packages of build/pretrained, and those of the examples.
MP_PYTHON=$("$root/build/pretrained/bin/python" -c 'import sys; print(sys.executable)')
PYTHONPATH=$("$root/build/pretrained/bin/python" -c 'import os; print(os.environ["PYTHONPATH"])'):$site
export MP_PYTHON PYTHONPATH PATH=$root:$PATH PYTHONDONTWRITEBYTECODE='' PYTHONPYCACHEPREFIX=$root/build/venv/compiled

"$MP_PYTHON" "$root/model/hub/testdata/roundtrip.py" "${SEEDS:-0-59}" named
"$MP_PYTHON" "$root/model/hub/testdata/compare.py"
cp "$root/examples/finetune.ipynb" .
"$MP_PYTHON" -c 'import nbclient, nbformat; nbclient.NotebookClient(nbformat.read("finetune.ipynb", 4)).execute()'
"$MP_PYTHON" "$root/examples/search.py" shapes 3
"$MP_PYTHON" "$root/examples/robust_search.py" shapes --trials 2 --epochs 1
