#!/bin/bash
# Writes files.tar.gz with the mp of this release: write.sh MP OUT. It has finished and interrupted runs, a coordinator directory with two jobs
# on two datasets, its backup of format 2, and a fetched run. The folder "said" has the results that the release printed.
set -euo pipefail
if [ $# != 2 ]; then echo "usage: write.sh MP OUT" >&2; exit 64; fi
if [ "$(uname -n)" != machine ]; then # events record the host name
	exec unshare --user --map-root-user --uts bash -c 'hostname machine && exec "$@"' - bash "$0" "$@"
fi
mp=$(realpath "$1") out=$(realpath -m "$2") work=$(mktemp -d /tmp/released.XXXXXX)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT
tar -xzf "$(dirname "$0")/../07b6f33/files.tar.gz" -C "$work" --exclude '*.pack*' images net.safetensors
cd "$work"
mkdir said ended
cp -r images fewer
rm fewer/train/*/1?.png

# until_ok COMMAND repeats a command until it succeeds, for at least a minute.
until_ok() { for _ in {1..12000}; do if eval "$1" 2>/dev/null; then return; fi; sleep 0.005; done; echo "timed out: $1" >&2; exit 1; }

# mid_epoch RUN succeeds if the latest checkpoint of a run with 30 steps per epoch is inside an epoch.
mid_epoch() {
	local last
	last=$(cat "$1"/checkpoints/latest)
	((10#${last:7:8} % 30))
}

# resume RUN NAME records how a copy of the run ends.
resume() {
	cp -r "$1" ended/"$2"
	"$mp" train --resume ended/"$2" --workers 1 --http none --json -q >said/"$2"-resumed.json
}

# runs NAME FLAGS... writes the runs NAME-finished and NAME-interrupted.
runs() {
	local job=(train images --cpu --image-size 32 --precision fp32 --threads 1 --shards 2 --pictures=false --workers 1 --http none -q "${@:2}")
	"$mp" "${job[@]}" --batch-size 8 --epochs 2 --name "$1"-finished >/dev/null
	for _ in {1..20}; do
		rm -rf runs/*-"$1"-interrupted
		"$mp" "${job[@]}" --batch-size 2 --checkpoint-every 7 --epochs 6 --name "$1"-interrupted &
		until_ok "test -e runs/*-$1-interrupted/checkpoints/best"
		kill -TERM $!
		code=0
		wait $! || code=$?
		if [ $code = 85 ] && mid_epoch runs/*-"$1"-interrupted; then
			for run in "$1"-finished "$1"-interrupted; do "$mp" evaluate runs/*-"$run" --json -q >said/"$run".json; done
			resume runs/*-"$1"-interrupted "$1"-interrupted
			return
		fi
	done
	echo "no run could be interrupted in the middle of an epoch" >&2
	exit 1
}
runs muon --model net.safetensors --optimizer muon
runs recipe --model net.safetensors --recipe wong2020 --warmup 1
"$mp" export runs/*-muon-finished trained.safetensors -q >/dev/null
runs finetune --model trained.safetensors --recipe finetune

# The worker is limited to the baseline instruction set, because a job that has started is bound to its workers' arithmetic.
"$mp" coordinator --listen 127.0.0.1:0 --http none --data-dir coordinator --runs cluster-runs --expect-workers 1 --json >serving.json 2>coordinator.log &
coordinator=$!
until_ok 'grep -q address serving.json'
MP_COORDINATOR=$(sed 's/.*"address":"\([^"]*\)".*/\1/' serving.json)
export MP_COORDINATOR
baseline=(env ATEN_CPU_CAPABILITY=default ONEDNN_MAX_CPU_ISA=SSE41 MKL_ENABLE_INSTRUCTIONS=SSE4_2)
"${baseline[@]}" "$mp" worker --cpu --slot 0 --threads 1 --cache cache --scratch scratch >worker.log 2>&1 &
worker=$!
state() { "$mp" jobs show "$1" --json | grep -q "^{\"job\":{[^{]*\"state\":\"$2\""; }

# The first job leaves shards, threads and precision to the coordinator, the second threads and precision.
"$mp" submit fewer --cpu --model net.safetensors --image-size 32 --batch-size 8 --epochs 1 --pictures=false --name "done" --key first -q
until_ok 'state 1 done'
"$mp" submit images --cpu --model net.safetensors --image-size 32 --batch-size 2 --shards 2 --adversarial pgd --adv-steps 4 --adv-watch-images 0 \
	--checkpoint-every 7 --epochs 6 --pictures=false --name paused --key second -q
until_ok 'test -e cluster-runs/*-paused/checkpoints/best'
"$mp" jobs pause 2 -q
until_ok 'state 2 paused'
kill -TERM $worker # it saves the job first
wait $worker || true
until_ok 'state 2 paused && grep -qs job-1 cluster-runs/*-done/events.jsonl'
sleep 6 # the coordinator records the logs of a job five seconds after its end
"$mp" jobs fetch 2 --out fetched -q
"$mp" coordinator backup mp.backup -q
kill -TERM $coordinator
wait $coordinator || true
"$mp" evaluate fewer --checkpoint cluster-runs/*-done --json -q >said/done.json
"$mp" evaluate images --checkpoint fetched --json -q >said/fetched.json
cp -r fetched ended/fetched
"${baseline[@]}" "$mp" train images --resume ended/fetched --workers 1 --http none --json -q >said/fetched-resumed.json

mkdir -p "$out"
tar --owner=0 --group=0 --format=posix -czf "$out/files.tar.gz" images fewer net.safetensors trained.safetensors runs coordinator cluster-runs mp.backup fetched said
ls -l "$out/files.tar.gz"
