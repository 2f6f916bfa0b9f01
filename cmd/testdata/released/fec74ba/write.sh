#!/bin/bash
# Writes grid.tar.gz with the mp of this commit, which precedes release b4f0a12: write.sh MP OUT.
# It has a finished grid with the records of its attacks, and the table that mp printed.
# The images and the network are those of 07b6f33.
set -euo pipefail
if [ $# != 2 ]; then echo "usage: write.sh MP OUT" >&2; exit 64; fi
if [ "$(uname -n)" != machine ]; then # events record the host name
	exec unshare --user --map-root-user --uts bash -c 'hostname machine && exec "$@"' - bash "$0" "$@"
fi
mp=$(realpath "$1") out=$(realpath -m "$2") work=$(mktemp -d /tmp/released.XXXXXX)
trap 'rm -rf "$work"' EXIT
tar -xzf "$(dirname "$0")/../07b6f33/files.tar.gz" -C "$work" --exclude '*.pack*' images net.safetensors
cd "$work"

cat >seeds.yaml <<EOF
model: net.safetensors
image-size: 32
batch-size: 4
epochs: 2
optimizer: adamw
lr: 0.02
shards: 1
pictures: false
grid:
  seed: [0, 1]
attacks:
  - {attack: [fgsm, pgd], eps: 8/255, weights: last}
EOF
XDG_CACHE_HOME=$work/cache "$mp" train images --job seeds.yaml --cpu --threads 1 --http none -q
"$mp" runs table seeds --json >table.json
tar -czf "$out" --owner 0 --group 0 --numeric-owner --sort name seeds.yaml table.json runs
