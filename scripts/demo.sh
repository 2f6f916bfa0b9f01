#!/usr/bin/env bash
# The main job, start to end, in four minutes on any machine: data, packs, training, evaluation, a report to look at.
#
#   scripts/demo.sh [DATA]    DATA is a MiniPlaces folder, or one that holds its archives. Without it MP_DATA is asked, then
#                            miniplaces/ here and beside this repository; without images a stand-in is painted.
#
# EPOCHS=N takes all images, N times. WORKERS=N trains with so many processes on the CPU.
set -euo pipefail
cd "$(dirname "$0")/.."

data=${1:-${MP_DATA:-}}
for place in miniplaces ../miniplaces ../shared/data/miniplaces-mini; do
	if [ -z "$data" ] && [ -e "$place/categories.txt" ]; then data=$place; fi
done
if [ -z "$data" ]; then
	data=build/synth
	echo "MiniPlaces not found (use make demo DATA=DIR): generating synthetic images in $data"
	if [ ! -e $data/val.txt ]; then ./mp data synth $data --classes 20 --train-images 4000 --val-images 1000; fi
elif ls "$data"/*.tar.gz >/dev/null 2>&1 && [ ! -d "$data/train" ] && [ ! -d "$data/images" ]; then
	echo "Unpacking the archives of $data into build/miniplaces"
	if [ ! -e build/miniplaces/categories.txt ]; then ./mp data unpack build/miniplaces "$data"/*.tar.gz; fi
	data=build/miniplaces
fi
# A worker a core is the fastest layout of a CPU; the result is the same for any number of them.
layout=(--workers "${WORKERS:-$(nproc)}")
if [ -z "${WORKERS:-}" ] && [ -n "$(scripts/setup/gpu.sh)" ]; then layout=(--gpus all); fi

# part CLASSES IMAGES DIR lays the first classes of the data in DIR, with so many training images of each.
part() {
	rm -rf "$3"
	mkdir -p "$3"
	for f in "$data"/*; do
		case $f in *.txt | *.pack) ;; *) ln -s "$(realpath "$f")" "$3/" ;; esac
	done
	cp "$data/categories.txt" "$3/"
	awk -v classes="$1" -v images="$2" '$2 < classes && n[$2]++ < images' "$data/train.txt" >"$3/train.txt"
	awk -v classes="$1" '$2 < classes' "$data/val.txt" >"$3/val.txt"
}

epochs=${EPOCHS:-}
if [ -z "$epochs" ] && [ -e "$data/categories.txt" ] && [ -e "$data/train.txt" ] && [ -e "$data/val.txt" ]; then # else mp says what is missing
	echo "Measuring training speed"
	part 10 64 build/demo
	head -n 10 "$data/val.txt" >build/demo/val.txt
	./mp train build/demo --model scenenet --epochs 1 --image-size 64 --print-freq 4 --pictures=false --http none --runs build/demo/runs --quiet "${layout[@]}" >/dev/null
	speed=$(cat build/demo/runs/*/metrics.jsonl | sed -n 's/.*"kind":"step".*"images_per_second":\([0-9]*\).*/\1/p' | tail -n 1)
	images=$((speed * 120)) # that it sees in two minutes; the rest is for validation, evaluation and the report
	# Ten classes at least and five epochs; a faster machine takes more classes, then more epochs, up to the recipe's 12.
	read -r classes each < <(awk '{ n[$2]++ } END { for (c in n) { k++; if (n[c] > most) most = n[c] } print k, most }' "$data/train.txt")
	take=$((images / 5 / each)) epochs=5
	if [ $take -lt 10 ]; then take=10; fi
	if [ $take -ge "$classes" ]; then
		epochs=$((images / classes / each))
		if [ $epochs -gt 12 ]; then epochs=12; elif [ $epochs -lt 5 ]; then epochs=5; fi
		take=$classes
	fi
	if [ $((take * each * epochs)) -gt "$images" ]; then each=$((images / take / epochs)); fi
	echo "$speed images/s: training on $take of $classes classes, up to $each images each, for $epochs epochs"
	part "$take" "$each" build/demo
	data=build/demo
fi
./mp train "$data" --model scenenet --epochs "${epochs:-2}" --image-size 64 --name demo "${layout[@]}"
run=$(ls -td runs/*-demo* | head -n 1)
./mp evaluate "$data" --checkpoint "$run" --mirror
./mp report "$run" --images 200 --quiet >/dev/null
cat <<END

Report:       file://$(realpath "$run")/report/report.html
Try next:     ./mp explain $(printf %q "$data") --checkpoint $run --method gradcam --out maps
              ./mp attack $(printf %q "$data") --checkpoint $run --attack pgd --eps 1/255 --images 100 --out attacked
              ./mp train $(printf %q "$data") --workers 4      # then kill a worker: training continues
END
