#!/bin/bash
# Writes files.tar.gz with the mp of this release: write.sh MP OUT. It has an interrupted run with a stateful training method and a teacher, one on
# non-square photos with a JPEG pack, a coordinator directory of version 2 in which such a method's job is paused, and its backup of version 3.
# The folder "said" has the results that the release printed.
set -euo pipefail
if [ $# != 2 ]; then echo "usage: write.sh MP OUT" >&2; exit 64; fi
if [ "$(uname -n)" != machine ]; then # events record the host name
	exec unshare --user --map-root-user --uts bash -c 'hostname machine && exec "$@"' - bash "$0" "$@"
fi
mp=$(realpath "$1") out=$(realpath -m "$2") work=$(mktemp -d /tmp/released.XXXXXX)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT
tar -xzf "$(dirname "$0")/../07b6f33/files.tar.gz" -C "$work" --exclude '*.pack*' images photos net.safetensors
# This method has per-sample and per-class state, and reads the teacher and the EMA.
git -C "$(dirname "$0")" show 88f985b:worker/train/testdata/everything.json >"$work/method.json"
cd "$work"
mkdir said ended
# The baseline instruction set lets more processors reproduce the weights.
export ATEN_CPU_CAPABILITY=default ONEDNN_MAX_CPU_ISA=SSE41 MKL_ENABLE_INSTRUCTIONS=SSE4_2 XDG_CACHE_HOME=$work/cache

# until_ok COMMAND repeats a command until it succeeds, for at least a minute.
until_ok() { for _ in {1..12000}; do if eval "$1" 2>/dev/null; then return; fi; sleep 0.005; done; echo "timed out: $1" >&2; exit 1; }

job=(--cpu --model net.safetensors --precision fp32 --threads 1 --shards 2 --pictures=false --batch-size 4 --checkpoint-every 4 --epochs 6 --optimizer adamw --lr 0.02)
method=(--image-size 32 --training-method method.json --teacher teacher.safetensors --ema 0.9 --augment flip)
local_run=(--workers 1 --http none --json -q)

# interrupt NAME STEPS_PER_EPOCH ARGUMENT... writes a run that stopped inside an epoch, and records how a copy of it ends.
interrupt() {
	local code last
	for delay in {10..90..3}; do
		rm -rf runs/*-"$1"
		"$mp" train "${@:3}" "${job[@]}" "${local_run[@]}" --name "$1" >/dev/null &
		until_ok "test -e runs/*-$1/checkpoints/best"
		sleep "0.$delay"
		kill -TERM $! || true
		code=0
		wait $! || code=$?
		last=$(cat runs/*-"$1"/checkpoints/latest)
		if [ $code = 85 ] && ((10#${last:7:8} % $2)); then
			"$mp" evaluate runs/*-"$1" --weights last --json -q >said/"$1".json
			cp -r runs/*-"$1" ended/"$1"
			"$mp" train --resume ended/"$1" "${local_run[@]}" >said/"$1"-resumed.json
			"$mp" evaluate ended/"$1" --weights last --json -q >said/"$1"-ended.json
			return
		fi
	done
	echo "no run could be interrupted in the middle of an epoch" >&2
	exit 1
}
"$mp" train images "${job[@]}" "${local_run[@]}" --image-size 32 --augment flip --runs ended --name teacher >/dev/null
"$mp" export ended/*-teacher teacher.safetensors -q >/dev/null
interrupt method 15 images "${method[@]}"
interrupt photos 7 photos --image-size 160 --store jpeg --augment crop

"$mp" coordinator --listen 127.0.0.1:0 --http none --data-dir coordinator --runs cluster-runs --expect-workers 1 --json >serving.json 2>coordinator.log &
coordinator=$!
until_ok 'grep -q address serving.json'
MP_COORDINATOR=$(sed 's/.*"address":"\([^"]*\)".*/\1/' serving.json)
export MP_COORDINATOR
"$mp" worker --cpu --slot 0 --threads 1 --cache cache --scratch scratch >worker.log 2>&1 &
worker=$!
state() { "$mp" jobs show "$1" --json | grep -q "^{\"job\":{[^{]*\"state\":\"$2\""; }

"$mp" submit photos "${job[@]}" --image-size 160 --store jpeg --augment crop --name "done" --key first -q
until_ok 'state 1 done'
"$mp" submit images "${job[@]}" "${method[@]}" --name paused --key second -q
until_ok 'test -e cluster-runs/*-paused/checkpoints/best'
"$mp" jobs pause 2 -q
until_ok 'state 2 paused'
kill -TERM $worker # it saves the job first
wait $worker || true
until_ok 'state 2 paused && grep -qs job-1 cluster-runs/*-done/events.jsonl'
sleep 6 # the coordinator records the logs of a job five seconds after its end
"$mp" coordinator backup mp.backup -q
kill -TERM $coordinator
wait $coordinator || true

mkdir -p "$out"
tar --owner=0 --group=0 --format=posix -czf "$out/files.tar.gz" images photos {net,teacher}.safetensors method.json runs coordinator cluster-runs mp.backup said
ls -l "$out/files.tar.gz"
