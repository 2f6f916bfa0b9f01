#!/bin/bash
# Writes files.tar.gz: write.sh MP OUT. It has a backup of format 4 and a copy with files.json, both of one finished job,
# and the checksums of that job's run. Do not write it again for a later format: add another.
set -euo pipefail
if [ $# != 2 ]; then echo "usage: write.sh MP OUT" >&2; exit 64; fi
if [ "$(uname -n)" != machine ]; then # events record the host name
	exec unshare --user --map-root-user --uts bash -c 'hostname machine && exec "$@"' - bash "$0" "$@"
fi
mp=$(realpath "$1") out=$(realpath -m "$2") work=$(mktemp -d /tmp/released.XXXXXX)
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$work"' EXIT
tar -xzf "$(dirname "$0")/../../../testdata/released/07b6f33/files.tar.gz" -C "$work" images net.safetensors
cd "$work"

"$mp" coordinator --listen 127.0.0.1:0 --http none --data-dir coordinator --runs runs --checkpoints copies --expect-workers 1 --json >serving.json 2>coordinator.log &
coordinator=$!
for _ in {1..600}; do if grep -q address serving.json; then break; fi; sleep 0.1; done
MP_COORDINATOR=$(sed 's/.*"address":"\([^"]*\)".*/\1/' serving.json)
export MP_COORDINATOR
"$mp" worker --cpu --threads 1 --restart=false --listen 127.0.0.1:0 --cache cache --scratch scratch 2>worker.log &
"$mp" submit images --cpu --model net.safetensors --epochs 1 --shards 1 --threads 1 --pictures=false -q
"$mp" watch 1 >watch.log
"$mp" jobs fetch 1 --out fetched -q
"$mp" coordinator backup mp.backup -q
kill -TERM $coordinator
wait $coordinator
(cd fetched && find job.yaml metrics.jsonl events.jsonl inputs checkpoints tb -type f -exec sha256sum {} +) >SHA256SUMS

mkdir -p "$out"
tar --owner=0 --group=0 --format=posix -czf "$out/files.tar.gz" copies mp.backup SHA256SUMS
ls -l "$out/files.tar.gz"
