#!/bin/bash
# Writes files.tar.gz with the mp of this release: write.sh MP OUT. The archive has an interrupted run with --adv-ahead and
# --sum-bits 8 whose dataset was edited afterwards, results of version 2 with a withdrawal, a grid with stages, packs of version 4,
# and a coordinator's directory and backup of level 11 with pending deliveries. The synthetic images and the network are those
# of b4f0a12. The folder "said" has the results that the release printed.
set -euo pipefail
if [ $# != 2 ]; then echo "usage: write.sh MP OUT" >&2; exit 64; fi
if [ "$(uname -n)" != machine ]; then # events record the host name
	exec unshare --user --map-root-user --uts bash -c 'hostname machine && exec "$@"' - bash "$0" "$@"
fi
here=$(realpath "$(dirname "$0")")
mp=$(realpath "$1")
out=$(realpath -m "$2")
work=$(mktemp -d /tmp/released.XXXXXX)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT
tar -xzf "$here/../b4f0a12/files.tar.gz" -C "$work" --exclude '*.pack*' images net.safetensors
cd "$work"
mkdir said
cp -r images edited
# The baseline instruction set lets more processors reproduce the weights.
export ATEN_CPU_CAPABILITY=default ONEDNN_MAX_CPU_ISA=SSE41 MKL_ENABLE_INSTRUCTIONS=SSE4_2 XDG_CACHE_HOME=$work/cache

# until_ok COMMAND repeats a command until it succeeds, for at least a minute.
until_ok() { for _ in {1..12000}; do if eval "$1" 2>/dev/null; then return; fi; sleep 0.005; done; echo "timed out: $1" >&2; exit 1; }

cat >common.yaml <<END
model: net.safetensors
image-size: 32
batch-size: 12
precision: fp32
optimizer: adamw
lr: 0.02
pictures: false
END
job=(--job common.yaml --cpu --threads 1)
local_run=(--workers 1 --http none --json -q)

# interrupt writes a run that stopped one update before the end of an epoch, which has three. Its checkpoint therefore has the
# weights that the next attack needs.
interrupt() {
	local code last
	for _ in {1..100}; do
		rm -rf runs edited/.mp-packs
		"$mp" train edited "${job[@]}" "${local_run[@]}" --adversarial pgd --adv-steps 2 --adv-ahead --sum-bits 8 \
			--batch-size 20 --shards 4 --epochs 6 --keep-checkpoints 6 --name ahead >/dev/null &
		until_ok 'test -e runs/*-ahead/checkpoints/best'
		kill -TERM $! || true
		code=0
		wait $! || code=$?
		last=$(cat runs/*-ahead/checkpoints/latest)
		update=$((10#${last:7:8}))
		if [ $code = 85 ] && ((update % 3 == 2 && update < 12)); then return; fi
	done
	echo "no run could be interrupted in the middle of an epoch" >&2
	exit 1
}
interrupt
"$mp" evaluate runs/*-ahead --weights last --json -q >said/ahead.json
cp -r runs/*-ahead ended
"$mp" train --resume ended "${local_run[@]}" >said/ahead-resumed.json
"$mp" evaluate ended --weights last --json -q >said/ahead-ended.json
cp -r "ended/checkpoints/$(printf 'update-%08d' $((update + 1)))" said/ # the state after one more update

# Two classes change places, so that training on the edited images would end with a far higher loss on the original ones.
for split in edited/{train,val}; do
	mv "$split"/red swapped
	mv "$split"/blue "$split"/red
	mv swapped "$split"/blue
	rm "$split"/green/0.png
done
"$mp" train edited "${job[@]}" --dry-run -q >/dev/null # it packs them again

"$mp" train images "${job[@]}" "${local_run[@]}" --epochs 2 --shards 1 --name results >/dev/null
"$mp" evaluate results -q >/dev/null
"$mp" explain results --images 1 --method saliency -q >/dev/null
"$mp" attack results --attack fgsm --eps 8/255 --images 2 -q >/dev/null
"$mp" attack results --attack pgd --eps 8/255 --images 2 -q >/dev/null
newest=$("$mp" runs results results --json | python3 -c 'import json, sys; print(max(json.load(sys.stdin)["results"], key=lambda r: r["time"])["id"])')
"$mp" runs withdraw results "$newest" -q >/dev/null
"$mp" runs results results --json >said/results.json
"$mp" runs table results --json >said/results-table.json

cat common.yaml - >stages.yaml <<END
epochs: 1
shards: 1
grid:
  seed: [0, 1]
stages:
  - {name: first, adversarial: none}
  - {name: resumed, epochs: 2, adversarial: pgd, adv-steps: 2}
  - {name: tuned, init: resumed}
attacks:
  - {stage: [resumed, tuned], attack: fgsm, eps: 32/255}
END
"$mp" train images --job stages.yaml --runs grid-runs --cpu --threads 1 --http none --json -q >said/grid.json
"$mp" runs table stages --runs grid-runs --json >said/table.json

# Each image has an Exif tag that would change its pixels.
python3 - <<'END'
import pathlib
import struct
import zlib


def encode_chunk(kind: bytes, content: bytes) -> bytes:
    return struct.pack(">I", len(content)) + kind + content + struct.pack(">I", zlib.crc32(kind + content))


for index, orientation in enumerate([2, 3, 6, 8, 5, 7]):
    rows = [b"\0" + bytes(value for x in range(32) for value in (8 * x, 8 * y, 40 * index)) for y in range(32)]
    chunks = [
        encode_chunk(b"IHDR", struct.pack(">IIBBBBB", 32, 32, 8, 2, 0, 0, 0)),
        encode_chunk(b"eXIf", b"MM\0*" + struct.pack(">IHHHIHHI", 8, 1, 0x112, 3, 1, orientation, 0, 0)),
        encode_chunk(b"IDAT", zlib.compress(b"".join(rows))),
        encode_chunk(b"IEND", b""),
    ]
    path = pathlib.Path("tagged", "train" if index < 4 else "val", "ab"[index % 2], f"{index}.png")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(b"\x89PNG\r\n\x1a\n" + b"".join(chunks))
END
for store in raw whole; do
	"$mp" data pack tagged --orientation stored --store $store --store-size 32 -q >/dev/null
done

# Both targets fail: a file is in the place of the copies' folder, and this server implements nothing of MLflow.
touch copies
python3 -c '
import http.server
server = http.server.HTTPServer(("127.0.0.1", 0), http.server.BaseHTTPRequestHandler)
print(server.server_port, flush=True)
server.serve_forever()' >mlflow.port 2>/dev/null &
until_ok 'test -s mlflow.port'
"$mp" coordinator --listen 127.0.0.1:0 --http none --data-dir coordinator --runs cluster-runs --expect-workers 1 \
	--checkpoints copies --mlflow "http://127.0.0.1:$(cat mlflow.port)" --json >serving.json 2>coordinator.log &
coordinator=$!
until_ok 'grep -q address serving.json'
MP_COORDINATOR=$(sed 's/.*"address":"\([^"]*\)".*/\1/' serving.json)
export MP_COORDINATOR
"$mp" worker --cpu --slot 0 --threads 1 --cache cache --scratch scratch >worker.log 2>&1 &
worker=$!
state() { "$mp" jobs show "$1" --json | grep -q "^{\"job\":{[^{]*\"state\":\"$2\""; }

"$mp" submit images "${job[@]}" --epochs 2 --shards 2 --name undelivered --key first -q
until_ok 'state 1 copying && grep -qs job-1 cluster-runs/*-undelivered/events.jsonl'
sleep 6 # the coordinator records the logs of a job five seconds after its end
"$mp" jobs fetch 1 --out fetched -q
"$mp" attack fetched --attack fgsm --eps 8/255 --images 1 --coordinator "$MP_COORDINATOR" -q >/dev/null # a result after the job's end
kill -TERM $worker
wait $worker || true
"$mp" jobs show 1 --json >said/job.json
"$mp" evaluate images --checkpoint fetched --weights last --json -q >said/undelivered.json
"$mp" coordinator backup mp.backup -q
kill -TERM $coordinator
wait $coordinator || true # it gives up on the copy after a minute

mkdir -p "$out"
tar --owner=0 --group=0 --format=posix -czf "$out/files.tar.gz" images edited tagged net.safetensors stages.yaml runs grid-runs \
	coordinator cluster-runs mp.backup said
ls -l "$out/files.tar.gz"
