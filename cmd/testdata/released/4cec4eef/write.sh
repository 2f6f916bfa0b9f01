#!/bin/bash
# Writes files.tar.gz with the mp of this release: write.sh MP OUT. The archive has an interrupted run with --sum-bits 8, six shards
# and an EMA, whose pack is a delta because its dataset was edited afterwards, a finished run with results, and a coordinator's
# directory and backup of level 12 with a finished and a queued job. The synthetic images and the network are those of b4f0a12.
# The folder "said" has the results that the release printed. Events record the host name.
set -euo pipefail
if [ $# != 2 ]; then echo "usage: write.sh MP OUT" >&2; exit 64; fi
here=$(realpath "$(dirname "$0")")
mp=$(realpath "$1")
out=$(realpath -m "$2")
work=$(mktemp -d /tmp/released.XXXXXX)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT
tar -xzf "$here/../b4f0a12/files.tar.gz" -C "$work" --exclude '*.pack*' images net.safetensors
cd "$work"
mkdir said
cp -r images edited
# The baseline instruction set lets more processors reproduce the figures.
export ATEN_CPU_CAPABILITY=default ONEDNN_MAX_CPU_ISA=SSE41 MKL_ENABLE_INSTRUCTIONS=SSE4_2 XDG_CACHE_HOME=$work/cache

# until_ok COMMAND repeats a command until it succeeds, for at least a minute.
until_ok() { for _ in {1..12000}; do if eval "$1" 2>/dev/null; then return; fi; sleep 0.005; done; echo "timed out: $1" >&2; exit 1; }

cat >common.yaml <<END
model: net.safetensors
image-size: 32
batch-size: 12
shards: 6
sum-bits: 8
precision: fp32
optimizer: adamw
lr: 0.02
pictures: false
END
job=(--job common.yaml --cpu --threads 1)
local_run=(--workers 1 --http none --json -q)

# interrupt writes a run that has a best checkpoint, and stopped before the last third of its 30 updates.
interrupt() {
	local code last
	for _ in {1..100}; do
		rm -rf runs edited/.mp-claim.*
		"$mp" train edited "${job[@]}" "${local_run[@]}" --ema 0.9 --epochs 6 --name paused >/dev/null &
		until_ok 'test -e runs/*-paused/checkpoints/best'
		kill -TERM $! || true
		code=0
		wait $! || code=$?
		last=$(cat runs/*-paused/checkpoints/latest)
		if [ $code = 85 ] && ((10#${last:7:8} <= 20)); then return; fi
	done
	echo "no run could be interrupted" >&2
	exit 1
}
interrupt
"$mp" evaluate runs/*-paused --weights last --json -q >said/paused.json
cp -r runs/*-paused ended
"$mp" train --resume ended "${local_run[@]}" >said/paused-resumed.json
"$mp" evaluate ended --weights last --json -q >said/paused-ended.json

# Two classes change places, so that training on the edited images would end with a far higher loss on the original ones.
for split in edited/{train,val}; do
	mv "$split"/red swapped
	mv "$split"/blue "$split"/red
	mv swapped "$split"/blue
	rm "$split"/green/0.png
done
"$mp" train edited "${job[@]}" --dry-run -q >/dev/null # it packs them again
grep -qa mpDIFF edited/.mp-replaced.*.train-32.pack

"$mp" train images "${job[@]}" "${local_run[@]}" --epochs 2 --name results >/dev/null
"$mp" evaluate results --json -q >said/evaluation.json
"$mp" attack results --attack pgd --eps 8/255 --images 2 -q >/dev/null
"$mp" runs results results --json >said/results.json
"$mp" runs table results --json >said/results-table.json

"$mp" coordinator --listen 127.0.0.1:0 --http none --data-dir coordinator --runs cluster-runs --expect-workers 1 --json >serving.json 2>coordinator.log &
coordinator=$!
until_ok 'grep -q address serving.json'
MP_COORDINATOR=$(sed 's/.*"address":"\([^"]*\)".*/\1/' serving.json)
export MP_COORDINATOR
"$mp" worker --cpu --slot 0 --threads 1 --cache cache --scratch scratch >worker.log 2>&1 &
worker=$!
state() { "$mp" jobs show "$1" --json | grep -q "^{\"job\":{[^{]*\"state\":\"$2\""; }

# Both jobs have the same options, so the first shows how the second must end. A job that has not started accepts any processor.
"$mp" submit images "${job[@]}" --epochs 2 --name "done" --key first -q
until_ok 'state 1 done && grep -qs job-1 cluster-runs/*-done/events.jsonl'
kill -TERM $worker
wait $worker || true
sleep 6 # the coordinator records the logs of a job five seconds after its end
"$mp" submit images "${job[@]}" --epochs 2 --name queued --key second --priority 5 -q
state 2 queued
"$mp" jobs show 1 --json >said/job.json
"$mp" evaluate images --checkpoint cluster-runs/*-done --weights last --json -q >said/done.json
"$mp" coordinator backup mp.backup -q
kill -TERM $coordinator
wait $coordinator || true

mkdir -p "$out"
tar --owner=0 --group=0 --format=posix -czf "$out/files.tar.gz" images edited net.safetensors common.yaml runs coordinator cluster-runs mp.backup said
ls -l "$out/files.tar.gz"
