#!/usr/bin/env bash
# Checks Go files with gofmt, shell scripts with shellcheck, JavaScript with Biome, or C, C++ and CUDA with clang-tidy,
# except the files in scripts/lint-exempt.txt.
# Exit status 75: the tool is not available.
#
#   scripts/lint.sh go|shell|javascript|native
set -euo pipefail
cd "$(dirname "$0")/.."

# sources REGEXP lists matching files, including those not yet committed.
sources() {
	local file
	{ git ls-files --cached --others --exclude-standard 2>/dev/null || find . -path ./build -prune -o -type f -printf '%P\n'; } |
		grep -E "$1" | grep -vxFf scripts/lint-exempt.txt | while read -r file; do if [ -f "$file" ]; then echo "$file"; fi; done
}

case ${1:-} in
go)
	mapfile -t files < <(sources '\.go$')
	unformatted=$("$(go env GOROOT)/bin/gofmt" -l "${files[@]}")
	if [ -n "$unformatted" ]; then
		echo "not formatted; run: gofmt -w ${unformatted//$'\n'/ }" >&2
		exit 1
	fi
	;;
shell)
	command -v shellcheck >/dev/null || { echo "shellcheck is not installed: run scripts/testtools.sh shellcheck" >&2 && exit 75; }
	mapfile -t files < <(sources '\.(sh|bash|sbatch)$|^\.ci/run$')
	shellcheck --external-sources "${files[@]}"
	;;
javascript)
	mapfile -t files < <(sources '\.[cm]?js$' | grep -v /vendor/)
	if [ ${#files[@]} = 0 ]; then exit; fi
	version=2.6.13
	dir=build/biome-$version
	if [ ! -x $dir/node_modules/.bin/biome ]; then
		npm install --silent --no-audit --no-fund --ignore-scripts --prefix $dir @biomejs/biome@$version || { echo "cannot install Biome with npm" >&2 && exit 75; }
	fi
	$dir/node_modules/.bin/biome lint --error-on-warnings "${files[@]}"
	;;
native)
	mapfile -t files < <(sources '\.(c|cc|cpp|cxx|cu|cuh|h|hpp)$')
	scripts/ci/clangtidy.sh "${files[@]}"
	;;
*)
	echo "usage: scripts/lint.sh go|shell|javascript|native" >&2
	exit 64
	;;
esac
