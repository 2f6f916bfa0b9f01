#!/bin/bash
# Writes files.tar.gz, a small sample of everything that users store, with the mp of this release: write.sh MP OUT.
# PYTHON needs torch, Pillow and the release's mp_trainer. Also needs rclone (as an S3 server on loopback), tar and unshare.
# The secret and the tokens belong to a loopback cluster that no longer exists.
set -euo pipefail
if [ $# != 2 ]; then echo "usage: write.sh MP OUT" >&2; exit 64; fi
if [ "$(uname -n)" != machine ]; then # workers record the host name
	exec unshare --user --map-root-user --uts bash -c 'hostname machine && exec "$@"' - bash "$0" "$@"
fi
mp=$(realpath "$1") out=$(realpath -m "$2") work=$(mktemp -d /tmp/released.XXXXXX)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT
cd "$work"

# until_ok COMMAND repeats a command until it succeeds, for up to a minute.
until_ok() { for _ in {1..12000}; do if eval "$1" 2>/dev/null; then return; fi; sleep 0.005; done; echo "timed out: $1" >&2; exit 1; }

# photos has class folders of non-square JPEG files; images has train and val folders of 32-pixel PNG files.
"${PYTHON:-python3}" - <<'END'
import os
import random

import torch
from mp_trainer import export
from PIL import Image, ImageDraw
from torch import nn


def draw(path: str, label: int, width: int, height: int) -> None:
    colour = [random.randrange(60, 140) for _ in range(3)]
    image = Image.new("RGB", (width, height), tuple(colour))
    colour[label] += random.randrange(40, 110)
    x, y = random.randrange(width // 2), random.randrange(height // 2)
    ImageDraw.Draw(image).rectangle((x, y, x + width // 2, y + height // 2), tuple(colour))
    os.makedirs(os.path.dirname(path), exist_ok=True)
    image.save(path)


random.seed(0)
for label, name in enumerate(("red", "green", "blue")):
    for i in range(10):
        draw(f"photos/{name}/{i}.jpg", label, *random.choice(((200, 170), (168, 224))))
    for split, count in ("train", 20), ("val", 6):
        for i in range(count):
            draw(f"images/{split}/{name}/{i}.png", label, 32, 32)
torch.manual_seed(0)
net = nn.Sequential(nn.Conv2d(3, 8, 3, 2), nn.BatchNorm2d(8), nn.ReLU(), nn.Conv2d(8, 8, 3, 2), nn.ReLU(), nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(8, 3))
export(net, "net.safetensors")
END
"$mp" data pack photos -q
"$mp" data pack photos --store-size 160 --store jpeg -q

job="--cpu --model net.safetensors --precision fp32 --threads 1 --shards 2 --pictures=false"
train() { "$mp" train "$@" --workers 1 --http none --json -q; }
mkdir said

train photos $job --batch-size 8 --epochs 2 --name finished >/dev/null
train photos $job --batch-size 8 --epochs 2 --image-size 160 --store jpeg --name jpeg >/dev/null
train images $job --batch-size 8 --epochs 2 --image-size 32 --adversarial nfgsm --name adversarial >/dev/null
train images $job --batch-size 8 --epochs 2 --image-size 32 --name extended >/dev/null
train --resume runs/*-extended --epochs 4 --lr 0.02 >/dev/null

# interrupt NAME FLAGS... leaves a run of 30 steps per epoch that was stopped in the middle of an epoch, and records how it would have ended.
interrupt() {
	for _ in {1..20}; do
		rm -rf runs/*-"$1"
		"$mp" train images $job --batch-size 2 --checkpoint-every 7 --epochs 8 --workers 1 --http none -q --name "$@" &
		until_ok "test -e runs/*-$1/checkpoints/best"
		kill -TERM $!
		code=0
		wait $! || code=$?
		last=$(cat runs/*-"$1"/checkpoints/latest)
		if [ $code = 85 ] && ((10#${last:7:8} % 30)); then
			mkdir -p ended && cp -r runs/*-"$1" ended
			train --resume ended/*-"$1" >said/"$1"-resumed.json
			"$mp" evaluate images --checkpoint ended/*-"$1" --json -q >said/"$1"-ended.json
			return
		fi
	done
	echo "no run could be interrupted in the middle of an epoch" >&2
	exit 1
}
interrupt interrupted --image-size 32
interrupt defaults
for run in finished jpeg adversarial extended interrupted defaults; do "$mp" evaluate runs/*-$run --json -q >said/$run.json; done
"$mp" checkpoint convert runs/*-finished/checkpoints/best trained.safetensors -q >/dev/null
cp runs/*-finished/job.yaml job.yaml

# A TLS cluster with a finished, a paused and a cancelled job, and its backup.
"$mp" coordinator --tls on --listen 127.0.0.1:0 --http none --data-dir coordinator --runs cluster-runs --json >serving.json 2>coordinator.log &
coordinator=$!
until_ok 'grep -q address serving.json'
address=$(sed 's/.*"address":"\([^"]*\)".*/\1/' serving.json)
for role in worker client; do "$mp" token --role $role --valid 87600h --data-dir coordinator -q >$role.token; done
cluster() { "$mp" "$@" --coordinator "$address" --token "$(cat client.token)"; }
"$mp" worker --cpu --slot 0 --threads 1 --data images --coordinator "$address" --token "$(cat worker.token)" --scratch scratch >worker.log 2>&1 &
worker=$!
state() { cluster jobs show "$1" --json | grep -q "\"state\":\"$2\""; }
cluster submit $job --image-size 32 --batch-size 8 --epochs 1 --name done -q
until_ok 'state 1 done'
cluster submit $job --image-size 128:0-0,32:1- --batch-size 2 --adversarial pgd --adv-steps 4 --checkpoint-every 7 --epochs 4 --adv-watch-images 6 --name paused -q
until_ok 'test -e cluster-runs/*-paused/checkpoints/latest'
cluster jobs pause 2 -q
until_ok 'state 2 paused'
cluster submit $job --name cancelled -q
cluster jobs cancel 3 -q
"$mp" coordinator backup mp.backup --with-secret --coordinator "$address" --tls on --data-dir coordinator -q
for p in $worker $coordinator; do kill -TERM $p; wait $p || true; done

# The objects of a dataset in S3 storage.
mkdir -p s3/bucket
rclone serve s3 s3 --addr 127.0.0.1:0 --auth-key key,secret --config '' --log-file rclone.log &
until_ok 'grep -q http://127 rclone.log'
AWS_ENDPOINT_URL=$(grep -o 'http://127[0-9.:]*' rclone.log | head -1) AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=secret "$mp" data push images s3://bucket/images -q

mkdir -p "$out"
tar --owner=0 --group=0 --format=posix -czf "$out/files.tar.gz" photos images net.safetensors trained.safetensors job.yaml runs coordinator cluster-runs mp.backup worker.token client.token s3 said
ls -l "$out/files.tar.gz"
