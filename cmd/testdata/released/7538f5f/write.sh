#!/bin/bash
# Writes files.tar.gz with the mp of this commit, which precedes release 941b02d: write.sh MP OUT.
# It has a coordinator directory of level 5 and a backup of format 2,
# each with an uploaded dataset. The jobs are queued, because a job that has started is bound to one kind of CPU.
set -euo pipefail
if [ $# != 2 ]; then echo "usage: write.sh MP OUT" >&2; exit 64; fi
if [ "$(uname -n)" != machine ]; then # events record the host name
	exec unshare --user --map-root-user --uts bash -c 'hostname machine && exec "$@"' - bash "$0" "$@"
fi
mp=$(realpath "$1") out=$(realpath -m "$2") work=$(mktemp -d /tmp/released.XXXXXX)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT
tar -xzf "$(dirname "$0")/../07b6f33/files.tar.gz" -C "$work" images
cd "$work"

"$mp" coordinator --listen 127.0.0.1:0 --http none --data-dir coordinator --runs cluster-runs --json >serving.json 2>coordinator.log &
coordinator=$!
for _ in {1..600}; do if grep -q address serving.json; then break; fi; sleep 0.1; done
MP_COORDINATOR=$(sed 's/.*"address":"\([^"]*\)".*/\1/' serving.json)
export MP_COORDINATOR
job=(images --cpu --model resnet8 --image-size 32 --batch-size 30 --epochs 1 --shards 1 --threads 1 --precision fp32 --pictures=false -q)
"$mp" submit "${job[@]}" --name limited --max-workers 1
"$mp" submit "${job[@]}" --name urgent --priority 5
"$mp" coordinator backup mp.backup -q
kill -TERM $coordinator
wait $coordinator || true

mkdir -p "$out"
tar --owner=0 --group=0 --format=posix -czf "$out/files.tar.gz" coordinator cluster-runs mp.backup
ls -l "$out/files.tar.gz"
