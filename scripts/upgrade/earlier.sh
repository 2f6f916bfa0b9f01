#!/usr/bin/env bash
# Builds the mp of an earlier commit, for scripts/upgrade/check.sh, and prints where it is. It needs git, and what `make` has made of this one.
#
#   scripts/upgrade/earlier.sh COMMIT BUILD LIBTORCH
set -euo pipefail
cd "$(dirname "$0")/../.."
commit=$1 build=$2 libtorch=$3
tree=$build/upgrade/$commit
if [ ! -e "$tree/Makefile" ]; then
	mkdir -p "$build/upgrade"
	git worktree prune
	git worktree add --quiet --detach "$tree" "$commit"
fi
cd "$tree"
if [ ! -x mp ]; then
	# gotorch's C++ is the same in both.
	mkdir -p build/lib
	cp "$build/lib/libcgotorch.so" "$build/lib/libtorch.so" build/lib/
	sources=()
	if ! grep -qs '^TOGETHER' Makefile ops/native.mk; then # as later versions do, parse torch's headers once: that takes most of the time
		alone=$(cd ops/csrc && ls winograd_cpu.cc fusednorm.cc ownconv_cpu.cc update.cc fixed.cc)
		(cd ops/csrc && rm -f together.cc && ls ./*.cc | grep -vFf <(echo "$alone") | sed 's/.*/#include "&"/') >"$build/upgrade/together.cc"
		mv "$build/upgrade/together.cc" ops/csrc/
		sources=("OPS_SRC=ops/csrc/together.cc $(printf 'ops/csrc/%s ' $alone)")
	fi
	make --no-print-directory LIBTORCH="$libtorch" "${sources[@]}" "$tree/build/lib/libmpops.so" "$tree/build/lib/libmppixel.so" >&2
	eval "$(make -s --no-print-directory LIBTORCH="$libtorch" env)"
	# With its own Go, because that decides what the standard library writes, such as compressed bytes.
	toolchain=$(sed -n 's/^toolchain //p' go.mod)
	GOTOOLCHAIN=${toolchain:-auto} go build -buildvcs=true -o mp . >&2
fi
echo "$tree/mp"
