#!/usr/bin/env bash
# Checks the package for Python with its linter and a type checker, which it keeps in build/lint. torch's own types are not asked: they give
# the nodes of a graph two dozen.
#
# Exit status 75: they could not be fetched.
set -euo pipefail
cd "$(dirname "$0")/../.."

tools=scripts/requirements/lint.txt dir=build/lint
if ! cmp -s $tools "$dir/tools.txt"; then
	rm -rf "$dir"
	python3 -m venv "$dir"
	"$dir/bin/python" python/fetch.py pip install --quiet -r $tools 2>/dev/null || exit 75
	cp $tools "$dir/tools.txt"
fi
sources=(app/bench/{attack,peak,photos,predict,step,trades}.py examples/{search,robust_search}.py examples/methods/*.py scripts/bench/*.py scripts/{benchnetworks,gpuscaling,hubgraphs}.py test/sweep/*.py)
tests=(cmd/checkpoints/testdata test/reference/testdata attack/testdata/torchattacks_golden.py model/hub/testdata {model,test/pretendgpu}/testdata/networks.py model/optim/testdata/{muon,scaler}.py app/eval/testdata/differential data/container/testdata/generate.py
	{cmd/evaluation,cmd/training,run/metrics/classification}/testdata/*.py data/augment/testdata/*.py ops/pixel/testdata/variants.py model/testdata/{droppath,operations,residual}.py worker/train/testdata/*.py)
"$dir/bin/ruff" check --quiet python "${sources[@]}" "${tests[@]}"
"$dir/bin/ruff" format --check --quiet python "${sources[@]}" "${tests[@]}"
"$dir/bin/mypy" --no-error-summary python/mp_trainer python/*.py "${sources[@]}"
