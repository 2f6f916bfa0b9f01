#!/bin/bash
# Writes files.tar.gz with commit 108791f8, which precedes release b4f0a12: write.sh MP OUT.
# The archive has datasets that later versions split or label differently, and a run of one epoch on each.
# Only "automatic" keeps its packs. The folder "said" has the evaluation of each run.
set -euo pipefail
if [ $# != 2 ]; then echo "usage: write.sh MP OUT" >&2; exit 64; fi
if [ "$(uname -n)" != machine ]; then # events record the host name
	exec unshare --user --map-root-user --uts bash -c 'hostname machine && exec "$@"' - bash "$0" "$@"
fi
here=$(realpath "$(dirname "$0")") mp=$(realpath "$1") out=$(realpath -m "$2") work=$(mktemp -d /tmp/released.XXXXXX)
trap 'rm -rf "$work"' EXIT
tar -xzf "$here/../07b6f33/files.tar.gz" -C "$work" net.safetensors
cd "$work"
mkdir -p said data/{automatic/{cat,dog},{groups,folds}/images,test-folder/{train,test}/{cat,dog}}

classes=(cat dog) folders=(test train train train train) splits=(train val)
echo image,label,patient >data/groups/labels.csv
echo image,label,split | tee data/folds/fold{0,1}.csv >/dev/null
for i in {0..49}; do
	class=${classes[i % 2]}
	printf 'P5 32 32 255\n%01024d' "$i" | tee data/{automatic/"$class",{groups,folds}/images,test-folder/"${folders[i % 5]}/$class"}/"$i".pgm >/dev/null
	echo "$i.pgm,$((i % 3 + 1)),p$((i / 2))" >>data/groups/labels.csv
	echo "$i.pgm,$class,${splits[i < 10]}" >>data/folds/fold0.csv
	echo "$i.pgm,$class,${splits[i >= 30]}" >>data/folds/fold1.csv
done

train() {
	"$mp" train "data/$1" --cpu --model net.safetensors --image-size 32 --precision fp32 --threads 1 --shards 2 --batch-size 8 --epochs 1 \
		--pictures=false --workers 1 --http none --fail-after 60s -q --name "$@" >/dev/null
	"$mp" evaluate "$1" --json -q >"said/$1.json"
}
train automatic
train groups --group-column patient --val-split 30%
train folds --labels fold1.csv --split-column split
train test-folder --val-split 30%
rm data/{groups,folds,test-folder}/*.pack*
tar --owner=0 --group=0 --numeric-owner --exclude tb --exclude '*.log' -czf "$out" data runs said net.safetensors
