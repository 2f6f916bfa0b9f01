#!/bin/bash
# Writes what users keep, small, with the mp of one release: write.sh MP OUT, where OUT is a new folder named after its commit.
# The secret and the tokens are of a cluster that was on this machine's loopback alone and is gone. Needs bash, tar, unshare and a minute.
set -euo pipefail
if [ $# != 2 ] || [ -e "$2" ]; then echo "want write.sh MP OUT; OUT must not exist" >&2; exit 64; fi
if [ "$(uname -n)" != machine ]; then # workers tell coordinators their machine's name, which is nobody's business
	exec unshare --user --map-root-user --uts bash -c 'hostname machine && exec "$@"' - bash "$0" "$@"
fi
mp=$(realpath "$1") out=$(realpath -m "$2") work=$(mktemp -d /tmp/released.XXXXXX) # and the paths of their sockets
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT
cd "$work"

# until_ok TEXT runs a command again and again, until it succeeds or a minute is over.
until_ok() { for _ in {1..3000}; do if eval "$1" 2>/dev/null; then return; fi; sleep 0.02; done; echo "in vain: $1" >&2; exit 1; }

# Two classes that a SimpleNet tells apart. Runs need the packs only.
"$mp" data synth painted --classes 2 --train-images 16 --val-images 8 -q
"$mp" data pack painted -q
mkdir images
mv painted/*.pack images/

here="--cpu --workers 1 --http none"
small="--model simplenet --image-size 32 --batch-size 4 --shards 2 --keep-checkpoints 1 --ema 0 --augment none --label-smoothing 0"
# Weights that decay to nothing at once fill archives with zeros, which take no room.
fading="--lr 1 --weight-decay 1 --decay-all --momentum 0 --nesterov=false --schedule constant --warmup 0"

# A network that knows the classes, as PyTorch's file, and images that mislead it.
"$mp" train images $here $small --pictures=false --epochs 40 --optimizer adamw --lr 0.001 --weight-decay 0 --momentum 0 --nesterov=false --runs learned -q
"$mp" checkpoint convert learned/* network.pth -q
"$mp" attack images --checkpoint network.pth --model simplenet --attack fgsm --eps 8/255 --images 2 --save attacked.safetensors -q

# A run that ended.
"$mp" train images $here $small $fading --epochs 2 --name finished -q

# A run that was stopped in its first epoch, which is slow, and that said so with 85, with one checkpoint. That takes a few tries.
for _ in {1..20}; do
	rm -rf runs/*-interrupted
	"$mp" train images $here $small --pictures=false --init network.pth --image-size 128:0-0,32:1- --batch-size 2 --checkpoint-every 1 --epochs 2 --lr 0.01 --name interrupted -q &
	until_ok 'test -e runs/*-interrupted/checkpoints/latest'
	kill -TERM $!
	code=0
	wait $! || code=$?
	if [ $code = 85 ] && [ "$(cd runs/*-interrupted/checkpoints && echo *-*)" = "$(cat runs/*-interrupted/checkpoints/latest)" ]; then break; fi
	code=again
done
if [ $code != 85 ]; then echo "no run could be interrupted in its first epoch" >&2; exit 1; fi

# A cluster that speaks TLS, with a job that is done, one that is paused and one that was cancelled, and its backup.
"$mp" coordinator --tls on --listen 127.0.0.1:0 --http none --data-dir coordinator --runs cluster-runs --json >serving.json 2>coordinator.log &
coordinator=$!
until_ok 'grep -q address serving.json'
address=$(sed 's/.*"address":"\([^"]*\)".*/\1/' serving.json)
for role in worker client; do "$mp" token --role $role --valid 87600h --data-dir coordinator -q >$role.token; done
cluster() { "$mp" "$@" --coordinator "$address" --token "$(cat client.token)"; }
"$mp" worker --cpu --slot 0 --threads 1 --data images --coordinator "$address" --token "$(cat worker.token)" --scratch scratch >worker.log 2>&1 &
worker=$!
state() { cluster jobs show "$1" --json | grep -q "\"state\":\"$2\""; }
cluster submit --cpu $small $fading --pictures=false --epochs 1 --name done -q
until_ok 'state 1 done'
cluster submit --cpu $small $fading --pictures=false --image-size 128:0-1,32:2- --batch-size 2 --checkpoint-every 1 --epochs 4 --name paused -q
until_ok 'test -e cluster-runs/*-paused/checkpoints/latest'
cluster jobs pause 2 -q
until_ok 'state 2 paused'
cluster submit --cpu $small --name cancelled -q
cluster jobs cancel 3 -q
"$mp" coordinator backup mp.backup --with-secret --coordinator "$address" --tls on --data-dir coordinator -q
for p in $worker $coordinator; do kill -TERM $p; wait $p || true; done

# What this release says of all that.
mkdir said
"$mp" evaluate images --checkpoint network.pth --model simplenet --json -q >said/network.json
"$mp" evaluate images --checkpoint network.pth --model simplenet --on attacked.safetensors --json -q >said/attacked.json
"$mp" evaluate images --checkpoint runs/*-interrupted --json -q >said/interrupted.json
cp -r runs ended
"$mp" train --resume ended/*-interrupted --http none -q
"$mp" evaluate images --checkpoint ended/*-interrupted --json -q >said/ended.json
cp runs/*-finished/job.yaml job.yaml

mkdir -p "$out"
tar --owner=0 --group=0 -czf "$out/files.tar.gz" images network.pth attacked.safetensors job.yaml runs coordinator cluster-runs mp.backup worker.token client.token said
ls -l "$out/files.tar.gz"
