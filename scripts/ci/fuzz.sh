#!/usr/bin/env bash
# Runs every fuzz target, and prints a table of the results. Fails if any target does, after running all.
#
#   scripts/ci/fuzz.sh TIME [REGEXP]    REGEXP selects targets by PACKAGE:NAME
#
# Go saves a failing input in the package's testdata/fuzz, where go test repeats it.
set -uo pipefail
cd "$(dirname "$0")/../.." || exit

targets=$(grep -ro --include='*_test.go' --exclude-dir=build '^func Fuzz\w*' . | sed 's|/[^/]*:func |:|' | sort | grep -E "${2:-.}")
if [ -z "$targets" ]; then echo "no fuzz target matches ${2:-}" >&2 && exit 1; fi
failed=0
rows=()
for target in $targets; do
	package=${target%:*} name=${target#*:} verdict=passed
	# By default, minimizing each input with new coverage may take a minute of TIME.
	if ! log=$(go test "$package" -run '^$' -fuzz "^$name\$" -fuzztime "$1" -fuzzminimizetime 20x 2>&1); then
		verdict=FAILED failed=1
		echo "$log"
	fi
	inputs=$(grep -o 'execs: [0-9]*' <<<"$log" | tail -n 1)
	rows+=("$(printf '%-22s %-20s %10s  %s' "${package#./}" "$name" "${inputs#execs: }" $verdict)")
	echo "$name: $verdict"
done
printf '%-22s %-20s %10s  %s\n' package target inputs result
printf '%s\n' "${rows[@]}"
exit $failed
