#!/usr/bin/env bash
# Compares Hugging Face models and their exports with timm, transformers and onnxruntime, and runs the examples. Downloads 700 MB of models.
set -euo pipefail
cd "$(dirname "$0")/.."

root=$PWD site=$PWD/build/pretrained
if [ ! -d "$site/timm" ]; then
	pip=(python3 python/fetch.py pip install --quiet --upgrade --target "$site")
	"${pip[@]}" transformers==5.27.1 onnx==1.24.0 onnxscript==0.7.2 onnxruntime==1.32.0 optuna==5.1.0 pillow nbclient ipykernel
	"${pip[@]}" --no-deps torchvision==0.26.0 timm==1.0.32
fi
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
# The interpreter and packages of build/venv, which has torch, and the above.
MP_PYTHON=$("$root/build/venv/bin/python" -c 'import sys; print(sys.executable)')
PYTHONPATH=$root/python:$site:$("$root/build/venv/bin/python" -c 'import os; print(os.environ["PYTHONPATH"])')
export MP_PYTHON PYTHONPATH PATH=$root:$PATH PYTHONDONTWRITEBYTECODE='' PYTHONPYCACHEPREFIX=$root/build/venv/compiled

"$MP_PYTHON" "$root/model/hub/testdata/compare.py"
cp "$root/examples/finetune.ipynb" .
"$MP_PYTHON" -c 'import nbclient, nbformat; nbclient.NotebookClient(nbformat.read("finetune.ipynb", 4)).execute()'
"$MP_PYTHON" "$root/examples/search.py" shapes 3
