#!/usr/bin/env bash
# Everything that a GPU has to show, in one run: it computes what the CPU computes in float64 and what PyTorch computes, twice
# the same bits, by one rank and by two; how fast it trains beside PyTorch, eager and compiled; a short training. Ten minutes on
# one GPU; nothing is fetched.
#
#   scripts/gpucheck.sh                 on a machine with a GPU, after make or beside a bundle; DEVICE=1 is another GPU
#   DEVICE=cpu scripts/gpucheck.sh      the rehearsal: the same, small, on the CPU
#   PRETEND=1 scripts/gpucheck.sh       the same on the pretend GPU of `make gpu-pretend`, without the speed of PyTorch, which does not run there
#   scripts/gpucheck.sh pack            build/gpucheck.tgz: mp with its libraries, for a machine that builds nothing
#
# PYTHON has torch, numpy and safetensors; LIBTORCH is torch's folder, by default that Python's. OUT keeps all that was printed.
set -euo pipefail
cd "$(dirname "$0")/.."
bundle=build/gpucheck.tgz

if [ "${1:-}" = pack ]; then
	root=build/gpucheck
	rm -rf $root && mkdir -p $root/lib
	go build -ldflags "-s -w" -o $root/mp .
	cp -L build/lib/lib{cgotorch,mpops,mppixel,mpcuda}.so $root/lib/ # not the empty libtorch.so, which Python would take for its own
	for f in $root/mp $root/lib/*.so; do ldd "$f" || true; done | awk '$1 ~ /^libjpeg/ { print $3 }' | sort -u | xargs -I{} cp -L {} $root/lib/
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
if [ -e $bundle ] && [ ! -x $mp ]; then
	here=$(mktemp -d) && trap 'rm -rf "$here"' EXIT
	tar -C "$here" -xzf $bundle
	mp=$here/mp
	export LD_LIBRARY_PATH=$here/lib:$LIBTORCH/lib:${LD_LIBRARY_PATH:-}
fi
if [ -n "$pretend" ]; then mp="test/pretendgpu/run.sh $mp"; fi
on=cuda precision=bf16
if [ "$device" = cpu ]; then on=cpu precision=fp32; fi
if [ "$device" = cpu ] || [ -n "$pretend" ]; then
	models=simplenet,scenenet modes=channels_last batch=8 size=32 seconds=0.5 repetitions=1 images=256 epochs=1 pixels=32
else
	models=simplenet,resnet18 modes=channels_last,bf16 batch=256 size=128 seconds=2 repetitions=1 images=20000 epochs=3 pixels=128
fi

failed=()
# What a part found, in a few words.
finding() {
	local said=$out/$1.txt
	case $1 in
	machine) sed -nE "s/.* GPU $device +([^,]*),.*/\1/p" "$said" ;;
	compute) sed -nE 's/.* +([0-9]+) +[0-9.]+e[-+][0-9]+ .*/\1/p' "$said" | awk '{ n += $1 } END { print n + 0, "results like those of the CPU" }' ;;
	pytorch) awk '$NF == "ok" { n++ } END { print n + 0, "results like those of PyTorch" }' "$said" ;;
	speed) grep -oE '^[a-z].* images/s +[0-9.]+x .*|^[a-z0-9_ ]+: [0-9.]+ ms a step' "$said" | tr -s ' ' | paste -sd ';' | sed 's/;/; /g' ;;
	training) grep -oE '[0-9.,]+ images/s in training' "$said" | paste -sd ';' | sed 's/;/; /g' ;;
	esac
}

# A part of the check under a name: what it prints is kept, its end shown, and what it found goes into the last table.
part() {
	local name=$1 began=$SECONDS verdict=ok
	shift
	echo "== $name"
	if ! "$@" >"$out/$name.txt" 2>&1; then verdict=FAILED && failed+=("$name"); fi
	tail -n "${lines:-40}" "$out/$name.txt"
	printf '| %s | %s | %d s | %s |\n' "$name" "$(finding "$name" || true)" $((SECONDS - began)) "$verdict" >>"$out/table.txt"
}

# Three epochs of natural training, then one against PGD, on painted images.
train() {
	local data how
	data=$(mktemp -d)
	$mp data synth "$data" --classes 20 --train-images $images --val-images $((images / 10)) --quiet
	$mp data pack "$data" --quiet
	for how in "--epochs $epochs" "--epochs 1 --adversarial pgd --adv-watch-images $((images / 40))"; do
		$mp train "$data" --device "$device" --model scenenet $how --image-size $pixels --batch-size $((batch < 64 ? 64 : batch)) \
			--precision $precision --runs "$out/runs" --name gpucheck || return
	done
	rm -rf "$data"
}

# Our speed, beside PyTorch's: what torch.compile writes is compiled here, with Python's headers.
speed() {
	local step="$mp bench step --device $device --model $models --mode $modes --batch-size $batch --image-size $size --seconds $seconds --repetitions $repetitions"
	if [ -n "$pretend" ]; then
		echo "PyTorch does not run on a pretend GPU: where the time of our step goes"
		$step --profile
	elif "$python" -c 'import os, sysconfig; os.stat(sysconfig.get_paths()["include"] + "/Python.h")' 2>/dev/null; then
		$step --python "$(command -v "$python")" --compile
	else
		echo "without torch.compile, which needs Python's headers: apt-get install python3-dev, or dnf install python3-devel"
		$step --python "$(command -v "$python")"
	fi
}

printf '| part | result | time | verdict |\n|---|---|---|---|\n' >"$out/table.txt"
computed=$(mktemp --suffix .safetensors)
part machine $mp doctor
part compute $mp doctor --compute "$device" --save "$computed"
lines=20 part pytorch "$python" scripts/gpucheck.py "$computed" "$([ -n "$pretend" ] && echo cpu || echo $on)"
part speed speed
lines=60 part training train
echo "== all ($([ $on = cpu ] && echo the CPU || sed -n "s/.* GPU $device  *\([^,]*\),.*/\1/p" "$out/machine.txt"); $SECONDS s; $out)"
cat "$out/table.txt"
rm -f "$computed"
[ ${#failed[@]} = 0 ] || { echo "failed: ${failed[*]}" && exit 1; }
