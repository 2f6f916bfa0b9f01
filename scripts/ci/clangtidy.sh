#!/usr/bin/env bash
# Checks C, C++ and CUDA files with clang-tidy and the rules in .clang-tidy. scripts/lint.sh native selects the files.
# Exit status 75: the tool is not available.
#
#   scripts/ci/clangtidy.sh FILE...
set -euo pipefail
cd "$(dirname "$0")/../.."

# Earlier versions also analyze system headers, which takes several times as long with ATen.
tidy=clang-tidy-22
command -v $tidy >/dev/null || { echo "$tidy is not installed: run scripts/testtools.sh $tidy" >&2 && exit 75; }
torch=${LIBTORCH:-build/site/torch} cuda=build/cuda/nvidia simulator=test/pretendgpu/csrc
[ -d $cuda/cu13/include ] || { echo "CUDA's headers are missing: run make cuda" >&2 && exit 1; }

# Project headers come after the system's, because ops/csrc/cuda.h has the name of one of CUDA's.
flags=(-Wall -Wextra -isystem "$torch/include" -isystem "$torch/include/torch/csrc/api/include" -isystem "$cuda/cu13/include" -isystem "$cuda/nccl/include"
	-iquote ops/csrc -iquote ops/pixel/csrc -iquote "$simulator")
exempt=$(grep -E '\.h$' scripts/lint-exempt.txt | sed 's|.*/||; s|\.|\\.|' | paste -sd '|')
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# check FILE
check() {
	local file=$1 language=(-x c++ -std=c++23) overlay=()
	case $file in
	*.c) language=(-x c) ;;
	*.cu | *.cuh)
		# Clang cannot parse CUDA 13's headers, so it reads kernels as the simulated GPU compiles them.
		local copy=$work/${file//\//_}
		sed -Ef $simulator/language/launch.sed "$file" >"$copy"
		printf '{"version": 0, "use-external-names": false, "roots": [{"type": "file", "name": "%s", "external-contents": "%s"}]}' "$(realpath "$file")" "$copy" >"$copy.json"
		overlay=(--vfsoverlay "$copy.json")
		language+=(-isystem "$simulator/language" -include cuda_runtime.h)
		;;
	esac
	# The kernels' headers are parts of one source file.
	case $file in ops/csrc/packed/*) language+=(-mavx2 -mfma -Wno-unused-function -Wno-unused-const-variable) ;; esac
	case $file in *.h | *.hpp | *.cuh) language[1]=c++-header ;; esac
	$tidy --quiet --config-file .clang-tidy --exclude-header-filter "(^|/)($exempt)\$" "${overlay[@]}" "$file" -- "${language[@]}" "${flags[@]}"
}

# Parsing ATen takes most of the time, so the files that the Makefile compiles as one unit are checked as one. The analyzer treats
# sources that a file of this name includes as main files.
unit=$work/UnifiedSource.cc files=()
for file in "$@"; do
	if grep -qsF "/$file\"" build/obj/ops/together.cc; then
		echo "#include \"$PWD/$file\"  // NOLINT(bugprone-suspicious-include)" >>"$unit"
	else
		files+=("$file")
	fi
done
if [ -e "$unit" ]; then files=("$unit" "${files[@]}"); fi

status=0 running=0
for file in "${files[@]}"; do
	if [ $running -ge "$(nproc)" ]; then
		wait -n || status=1
		running=$((running - 1))
	fi
	check "$file" &
	running=$((running + 1))
done
for (( ; running > 0; running--)); do wait -n || status=1; done
exit $status
