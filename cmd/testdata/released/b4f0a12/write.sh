#!/bin/bash
# Writes files.tar.gz with the mp of this release: write.sh MP PYTHON OUT. PYTHON needs torch and safetensors. The archive has
# a network of format 4, a finished grid with the records of its attacks, an interrupted run with six shards on whole photos
# (pack version 3), and a backup of version 4 with a finished and a queued job. The images are the synthetic ones of 07b6f33.
# The folder "said" has the results that the release printed.
set -euo pipefail
if [ $# != 3 ]; then echo "usage: write.sh MP PYTHON OUT" >&2; exit 64; fi
if [ "$(uname -n)" != machine ]; then # events record the host name
	exec unshare --user --map-root-user --uts bash -c 'hostname machine && exec "$@"' - bash "$0" "$@"
fi
here=$(realpath "$(dirname "$0")")
mp=$(realpath "$1")
python=$(realpath -s "$(command -v "$2")")
out=$(realpath -m "$3")
work=$(mktemp -d /tmp/released.XXXXXX)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT
tar -xzf "$here/../07b6f33/files.tar.gz" -C "$work" --exclude '*.pack*' images photos
# Python prefers the release's package, in its working directory, to an installed one.
git -C "$here/../../../.." archive b4f0a12:python mp_trainer | tar -xC "$work"
cd "$work"
mkdir said
# The baseline instruction set lets more processors reproduce the weights.
export ATEN_CPU_CAPABILITY=default ONEDNN_MAX_CPU_ISA=SSE41 MKL_ENABLE_INSTRUCTIONS=SSE4_2 XDG_CACHE_HOME=$work/cache

# until_ok COMMAND repeats a command until it succeeds, for at least a minute.
until_ok() { for _ in {1..12000}; do if eval "$1" 2>/dev/null; then return; fi; sleep 0.005; done; echo "timed out: $1" >&2; exit 1; }

"$python" - <<'END'
import torch
from mp_trainer import export
from torch import nn

torch.manual_seed(0)
features = [nn.Conv2d(3, 8, 3, 2), nn.BatchNorm2d(8), nn.ReLU(), nn.Conv2d(8, 8, 3, 2), nn.ReLU()]
export(nn.Sequential(*features, nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(8, 3)), "net.safetensors", size=32)
END
"$mp" predict images/val --checkpoint net.safetensors --json -q >said/network-predictions.json

cat >common.yaml <<END
model: net.safetensors
image-size: 32
precision: fp32
optimizer: adamw
lr: 0.02
pictures: false
END
job=(--job common.yaml --cpu --threads 1)
local_run=(--workers 1 --http none --json -q)

cat common.yaml - >compare.yaml <<END
batch-size: 12
epochs: 2
shards: 1
grid:
  method:
    - {adversarial: none}
    - {adversarial: pgd, adv-steps: 2}
  seed: [0, 1]
attacks:
  - {attack: [fgsm, pgd], eps: 32/255, weights: last}
  - {attack: pgd, norm: l2, eps: 4, steps: 3}
END
"$mp" train images --job compare.yaml --runs grid-runs --cpu --threads 1 --http none --json -q >said/grid.json
"$mp" runs table compare --runs grid-runs --json >said/table.json

# interrupt writes a run that stopped inside one of its epochs, which have three updates.
interrupt() {
	local code last
	for _ in {1..100}; do # most attempts stop at the end of an epoch
		rm -rf runs
		"$mp" train photos "${job[@]}" "${local_run[@]}" --image-size 160 --store whole --augment crop --shards 6 --batch-size 9 --epochs 6 --name photos >/dev/null &
		until_ok 'test -e runs/*-photos/checkpoints/best'
		kill -TERM $! || true
		code=0
		wait $! || code=$?
		last=$(cat runs/*-photos/checkpoints/latest)
		if [ $code = 85 ] && ((10#${last:7:8} % 3)); then return; fi
	done
	echo "no run could be interrupted in the middle of an epoch" >&2
	exit 1
}
interrupt
"$mp" evaluate runs/*-photos --weights last --json -q >said/photos.json
cp -r runs/*-photos ended
"$mp" train --resume ended "${local_run[@]}" >said/photos-resumed.json
"$mp" evaluate ended --weights last --json -q >said/photos-ended.json

"$mp" coordinator --listen 127.0.0.1:0 --http none --data-dir coordinator --runs cluster-runs --expect-workers 1 --json >serving.json 2>coordinator.log &
coordinator=$!
until_ok 'grep -q address serving.json'
MP_COORDINATOR=$(sed 's/.*"address":"\([^"]*\)".*/\1/' serving.json)
export MP_COORDINATOR
"$mp" worker --cpu --slot 0 --threads 1 --cache cache --scratch scratch >worker.log 2>&1 &
worker=$!
state() { "$mp" jobs show "$1" --json | grep -q "^{\"job\":{[^{]*\"state\":\"$2\""; }

# Both jobs have the same options, so the first shows how the second must end. A job that has not started accepts any processor.
job+=(--batch-size 12 --epochs 2 --shards 2)
"$mp" submit images "${job[@]}" --name "done" --key first -q
until_ok 'state 1 done && grep -qs job-1 cluster-runs/*-done/events.jsonl'
kill -TERM $worker
wait $worker || true
sleep 6 # the coordinator records the logs of a job five seconds after its end
"$mp" submit images "${job[@]}" --name queued --key second -q
"$mp" jobs show 1 --json >said/job.json
"$mp" evaluate images --checkpoint cluster-runs/*-done --weights last --json -q >said/done.json
"$mp" coordinator backup mp.backup -q
kill -TERM $coordinator
wait $coordinator || true

mkdir -p "$out"
tar --owner=0 --group=0 --format=posix -czf "$out/files.tar.gz" images photos net.safetensors {common,compare}.yaml grid-runs runs mp.backup said
ls -l "$out/files.tar.gz"
