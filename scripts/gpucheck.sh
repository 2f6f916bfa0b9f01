#!/usr/bin/env bash
# Tests a machine's GPUs: results against float64 on the CPU, eager and compiled PyTorch and DDP; determinism; each GPU's default precision; the
# speed of a step compared with eager and compiled PyTorch; a short training; and training on 1 and on all GPUs compared with DDP. It downloads
# nothing. Everything is collected in OUT/report.txt, also after a failure or Ctrl-C.
#
#   scripts/gpucheck.sh                 after make, or with a bundle; DEVICE=1 selects the GPU, GPUS=0,1 those for scaling (default: all)
#   DEVICE=cpu scripts/gpucheck.sh      a small rehearsal on the CPU
#   PRETEND=1 scripts/gpucheck.sh       a small rehearsal on two simulated GPUs (`make gpu-pretend`), with PyTorch on the CPU
#   scripts/gpucheck.sh pack            writes build/gpucheck.tgz: mp, its libraries and these scripts, for a machine that cannot build them
#
# PYTHON needs torch, numpy and safetensors. LIBTORCH is torch's directory, by default that Python's. OUT receives all output.
# PARTS selects some of: machine compute pytorch peers precision speed fusion training scaling.
set -euo pipefail
cd "$(dirname "$0")/.."
bundle=build/gpucheck.tgz

if [ "${1:-}" = pack ]; then
	root=build/gpucheck
	rm -rf $root && mkdir -p $root/lib
	go build -ldflags "-s -w" -o $root/mp .
	cp -L build/lib/lib{cgotorch,mpops,mppixel,mpcuda}.so $root/lib/ # not the empty libtorch.so, which Python would take for its own
	for f in "$root"/mp "$root"/lib/*.so; do ldd "$f" || true; done | awk '$1 ~ /^libjpeg/ { print $3 }' | sort -u | xargs -I{} cp -L {} $root/lib/
	cp --parents deploy/gpucheck.sh scripts/{gpucheck.sh,gpucheck.py,gpuresults.py,gpuscaling.py} model/testdata/generate.py $root
	tar -C $root -czf $bundle . && ls -l $bundle
	exit
fi

device=${DEVICE:-0} pretend=${PRETEND:-}
out=${OUT:-build/gpucheck-out}
mkdir -p "$out" && out=$(realpath "$out")
python=${PYTHON:-}
if [ -z "$python" ]; then python=$([ -x build/venv/bin/python ] && echo build/venv/bin/python || echo python3); fi
export LIBTORCH=${LIBTORCH:-$("$python" -c 'import os, torch; print(os.path.dirname(torch.__file__))')}
mp=./mp
scratch=$(mktemp -d) && trap 'rm -rf "$scratch"' EXIT
here=$PWD # of an unpacked bundle
if [ -e $bundle ] && [ ! -x $mp ]; then
	here=$scratch
	tar -C "$here" -xzf $bundle
	mp=$here/mp
fi
if [ -e "$here/lib/libmpops.so" ]; then export LD_LIBRARY_PATH=$here/lib:$LIBTORCH/lib:${LD_LIBRARY_PATH:-}; fi
if [ -n "$pretend" ]; then mp="test/pretendgpu/run.sh $mp" && export PRETEND_GPUS=${PRETEND_GPUS:-2}; fi
on=cuda precision= # the default: fp16 on a T4, else bf16
if [ "$device" = cpu ]; then on=cpu precision=fp32; fi
if [ "$device" = cpu ] || [ -n "$pretend" ]; then
	models=simplenet,scenenet modes=channels_last batch=8 size=32 seconds=0.5 repetitions=1 images=24 classes=4 epochs=1 pixels=32
	scaling=(--torch-cpu --batch 4 --steps 3 --pgd 2)
else
	models=simplenet,resnet18 modes=channels_last,bf16 batch=256 size=128 seconds=2 repetitions=1 images=20000 classes=20 epochs=3 pixels=128
	scaling=(--batch 128 --steps 64 --pgd 10)
fi

failed=() started=()
# Summarizes a part's output.
finding() {
	local output=$out/$1.txt
	case $1 in
	machine) sed -nE "s/.* GPU $device +([^,]*),.*/\1/p" "$output" ;;
	compute) sed -nE 's/.* +([0-9]+) +[0-9.]+e[-+][0-9]+ .*/\1/p' "$output" | awk '{ n += $1 } END { print n + 0, "results match the CPU" }' ;;
	pytorch) awk '$NF == "ok" { n++ } END { print n + 0, "results match PyTorch" }' "$output" ;;
	peers) awk '$NF == "ok" { n++ } END { print n + 0, "results match torch.compile and DDP" }' "$output" ;;
	precision) sed -nE 's/^(GPU [0-9]+).*: ([a-z0-9]+), SHA.*/\1: \2/p' "$output" | paste -sd ';' | sed 's/;/; /g' ;;
	speed | fusion) grep -oE '[a-z].* images/s +[0-9.]+x .*|^[a-z0-9_ ]+: [0-9.]+ ms per step' "$output" | tr -s ' ' | paste -sd ';' | sed 's/;/; /g' ;;
	training) grep -oE '[0-9.,]+ images/s in training' "$output" | paste -sd ';' | sed 's/;/; /g' ;;
	scaling) awk '$NF == "ok" || $NF == "DIFFERS" { printf "%s%s on %s (%s): %s of DDP, SHA-256 %s", n++ ? "; " : "", $1, $2, $3, $8, $NF }' "$output" ;;
	esac
}

# part NAME COMMAND...: saves the command's output, shows its end and adds a row to the summary table.
part() {
	local name=$1 began=$SECONDS verdict=ok
	shift
	case " ${PARTS:-$name} " in *" $name "*) ;; *) return ;; esac
	echo "== $name"
	started+=("$name")
	if ! "$@" >"$out/$name.txt" 2>&1; then verdict=FAILED && failed+=("$name"); fi
	tail -n "${lines:-40}" "$out/$name.txt"
	printf '| %s | %s | %d s | %s |\n' "$name" "$(finding "$name" || true)" $((SECONDS - began)) "$verdict" >>"$out/table.txt"
}

# Natural training, then one epoch of PGD training, on synthetic images.
train() {
	local data how
	data=$(mktemp -d)
	$mp data synth "$data" --classes $classes --train-images $images --val-images $((images / 10 + classes)) --quiet
	$mp data pack "$data" --quiet
	for how in "--epochs $epochs" "--epochs 1 --adversarial pgd --adv-watch-images $((images / 40 + 2))"; do
		# shellcheck disable=SC2086 # several options
		$mp train "$data" --device "$device" --model scenenet --recipe best $how --image-size $pixels --batch-size $batch \
			${precision:+--precision $precision} --runs "$out/runs" --name gpucheck || return
	done
	rm -rf "$data"
}

# Prints the GPUs for scaling, separated by commas, or cpu.
all_devices() {
	if [ "$device" = cpu ]; then echo cpu; else echo "${GPUS:-$($mp doctor | sed -nE 's/.* GPU ([0-9]+)  .*/\1/p' | sort -nu | paste -sd ,)}"; fi
}

# torch.compile builds extensions.
has_python_headers() { "$python" -c 'import os, sysconfig; os.stat(sysconfig.get_paths()["include"] + "/Python.h")' 2>/dev/null; }

# The results of the part compute, compared with torch.compile and DDP. A rehearsal generates no code, which takes minutes on a CPU.
peers() {
	local devices=cpu backend=aot_eager
	if [ "$device" != cpu ] && [ -z "$pretend" ]; then
		devices=$(all_devices)
		if has_python_headers; then backend=inductor; fi
	fi
	"$python" scripts/gpuresults.py "$computed" --device "$devices" --backend $backend
}

# A short run on each GPU in its default precision: fp16 before compute capability 8.0, else bf16. GPUs of one model must get the same weights.
precisions() {
	local gpu machine model want got sha status=0
	local -A weights
	if [ "$device" = cpu ]; then echo "skipped on a CPU" && return; fi
	machine=$($mp doctor)
	$mp data synth "$scratch/few" --classes 4 --train-images $((3 * batch)) --val-images 4 --quiet || return
	for gpu in $(all_devices | tr , ' '); do
		model=$(sed -nE "s/.* GPU $gpu  +(.*, compute capability [0-9.]+).*/\1/p" <<<"$machine")
		case $model in *"capability 7."*) want=fp16 ;; *) want=bf16 ;; esac
		rm -rf "$scratch/runs"
		sha=$($mp train "$scratch/few" --gpus "$gpu" --model simplenet --epochs 1 --image-size 32 --batch-size $batch --shards 1 \
			--pictures=false --http none --runs "$scratch/runs" --json | sed -nE 's/.*"sha256": *"([0-9a-f]{12}).*/\1/p') || status=1
		got=$(cat "$scratch"/runs/*/*.jsonl | sed -nE '/"kind": *"start"/ { s/.*"precision": *"([a-z0-9]+)".*/\1/p; q }')
		echo "GPU $gpu ($model): $got, SHA-256 $sha"
		if [ "$got" != $want ]; then echo "the default should be $want" && status=1; fi
		if [ "${weights[_$model]:=$sha}" != "$sha" ]; then echo "another GPU of this model got ${weights[_$model]}" && status=1; fi
	done
	return $status
}

# Collects what a bug report needs in one file.
report() {
	local name
	{
		echo "mp GPU check, $(date -u '+%F %T UTC')${pretend:+, on simulated GPUs}"
		$mp version
		uname -srm
		"$python" -c 'import sys, torch; print("Python", sys.version.split()[0], "with torch", torch.__version__)'
		env | grep -E '^(CUDA_VISIBLE_DEVICES|CUDA_DEVICE_ORDER|CUBLAS_|CUDNN_|NCCL_|PYTORCH_|TORCH_|NVIDIA_TF32)' | sort
		echo && cat "$out/table.txt"
		if command -v nvidia-smi >/dev/null; then printf '\n== nvidia-smi\n' && timeout 20 nvidia-smi && timeout 20 nvidia-smi topo -m; fi
		for name in "${started[@]}"; do printf '\n== %s\n' "$name" && cat "$out/$name.txt"; done
	} >"$out/report.txt" 2>&1 || true
	echo "to report a problem, attach $out/report.txt"
}

# The speed of a step, compared with PyTorch.
speed() {
	local step="$mp bench step --device $device --model $models --mode $modes --batch-size $batch --image-size $size --seconds $seconds --repetitions $repetitions"
	if [ -n "$pretend" ]; then
		echo "PyTorch cannot run on a simulated GPU; profiling mp's step instead"
		$step --profile
	elif has_python_headers; then
		$step --python "$(command -v "$python")" --compile
	else
		echo "skipping torch.compile, which needs Python's headers: apt-get install python3-dev, or dnf install python3-devel"
		$step --python "$(command -v "$python")"
	fi
}

# The speed of the fused layers on large and small shards, compared with libtorch's.
fusion() {
	local sizes=(--seconds "$seconds" --repetitions "$repetitions")
	if [ -n "$pretend" ]; then sizes=(--seconds 0 --repetitions 1 --model resnet8 --mode channels_last --batch-size 2 --image-size 32); fi
	$mp bench fusion --device "$device" --quiet "${sizes[@]}"
}

# Training on 1 and N devices, compared with PyTorch DDP.
scale() {
	"$python" scripts/gpuscaling.py --mp "$mp" --device "$(all_devices)" --runs "$out/runs" --size $pixels "${scaling[@]}"
}

printf '| part | result | time | verdict |\n|---|---|---|---|\n' >"$out/table.txt"
computed=$scratch/computed.safetensors
trap 'report; rm -rf "$scratch"' EXIT
# shellcheck disable=SC2086 # $mp may be two words
part machine $mp doctor
# shellcheck disable=SC2086
part compute $mp doctor --compute "$device" --save "$computed"
lines=20 part pytorch "$python" scripts/gpucheck.py "$computed" "$([ -n "$pretend" ] && echo cpu || echo $on)"
part peers peers
lines=10 part precision precisions
part speed speed
if [ "$device" != cpu ]; then part fusion fusion; fi
lines=60 part training train
part scaling scale
echo "== summary ($SECONDS s)"
cat "$out/table.txt"
[ ${#failed[@]} = 0 ] || { echo "failed: ${failed[*]}" && exit 1; }
