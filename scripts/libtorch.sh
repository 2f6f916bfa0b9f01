#!/usr/bin/env bash
# Lays what PyPI's wheels hold of libtorch and CUDA under DIR: DIR/torch, that is lib, include and the Python side of torch
# (scripts/venv.sh), and DIR/nvidia, where libtorch looks for CUDA. Python fetches it here and is never needed to run mp.
#
#   scripts/libtorch.sh DIR PART      the wheels of scripts/wheels/PART.txt: libtorch, gpu or nvcc
#   scripts/libtorch.sh check PART    fetches nothing, but says which wheels there are for this machine; 1 where one is missing,
#                                    75 where nobody could be asked
set -euo pipefail

dir=$1 part=$2
list=$(dirname "$0")/wheels/$part.txt
if [ ! -e "$list" ]; then
	echo "scripts/libtorch.sh: there is no \"$part\": choose libtorch, gpu or nvcc" >&2
	exit 64
fi

# The wheel for this machine's Python, so that it can import torch; any will do for libtorch.
python=$(python3 -c 'import sys; v = sys.version_info; print("%d.%d" % v[:2] if (3, 10) <= v[:2] <= (3, 14) else "3.12")')
# pip takes a wheel only if its own tag is named: one for an older glibc is not found under a newer one.
target=(--only-binary=:all: --implementation cp --python-version "$python")
for minor in {28..5}; do target+=(--platform "manylinux_2_${minor}_x86_64"); done
target+=(--platform manylinux2014_x86_64 --platform manylinux2010_x86_64 --platform manylinux1_x86_64)

if [ "$dir" = check ]; then
	# pip answers for one wheel at a time, slowly: all are asked at once, and the answers put into the list's order.
	wheels=($(grep -v '^#' "$list")) answers=$(mktemp -d)
	trap 'rm -rf "$answers"' EXIT
	for wheel in "${wheels[@]}"; do
		python3 -m pip index versions "${wheel%==*}" "${target[@]}" 2>/dev/null >"$answers/$wheel" &
	done
	wait
	found=() missing=()
	for wheel in "${wheels[@]}"; do
		versions=$(sed -n 's/^Available versions: //p' "$answers/$wheel")
		case ", $versions," in *", ${wheel#*==},"*) found+=("$wheel") ;; *) missing+=("$wheel") ;; esac
	done
	if [ ${#found[@]} != 0 ]; then printf 'found    %s\n' "${found[@]}"; fi
	if [ ${#missing[@]} != 0 ]; then printf 'missing  %s\n' "${missing[@]}"; fi
	if [ ${#found[@]} = 0 ]; then exit 75; fi
	exit $((${#missing[@]} > 0))
fi

mkdir -p "$dir"
wheels=$(mktemp -d "$dir/wheels.XXXXXX") # not in /tmp, which may be smaller than CUDA
trap 'rm -rf "$wheels"' EXIT
python3 -m pip download --quiet --disable-pip-version-check --no-deps "${target[@]}" --dest "$wheels" --requirement "$list" || {
	echo "scripts/libtorch.sh: pip could not fetch the wheels; check the network, or use an installed torch 2.11.0: make LIBTORCH=.../site-packages/torch" >&2
	exit 1
}
python3 - "$dir" "$wheels" <<'PY'
import pathlib, re, sys, zipfile

out, wheels = sys.argv[1:]
wanted = re.compile(r"(torch|torchgen|functorch|nvidia)/(?!bin/p|test/)|torch-[^/]*/METADATA|[^/]*/licenses/(LICENSE|NOTICE|License.txt)")  # bin/p: protoc
for wheel in sorted(pathlib.Path(wheels).glob("*.whl")):
    with zipfile.ZipFile(wheel) as z:
        for entry in z.infolist():
            if not wanted.match(entry.filename):
                continue
            path = z.extract(entry, out)
            mode = entry.external_attr >> 16
            if mode:
                pathlib.Path(path).chmod(mode | 0o200)
    wheel.unlink()
PY
