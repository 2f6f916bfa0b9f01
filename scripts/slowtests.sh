#!/usr/bin/env bash
# Runs the tests in scripts/slow-tests.txt, and fails unless each of them passes: a renamed or skipped one is an error.
#
#   scripts/slowtests.sh [--pattern]    --pattern only prints them in the syntax of go test -run and -skip
set -euo pipefail
cd "$(dirname "$0")/.."

mapfile -t names < <(grep -vE '^(#|$)' scripts/slow-tests.txt)
pattern=$(printf '%s\n' "${names[@]}" | sed 's/[][().*+?|\\]/\\&/g; s|/|$/^|g; s/.*/^&$/' | paste -sd '|')
if [ "${1:-}" = --pattern ]; then echo "$pattern" && exit; fi

# -skip applies to every package that has a test of such a name.
mapfile -t packages < <(printf 'func %s(\n' "${names[@]%%/*}" | grep -rlFf - --include='*_test.go' --exclude-dir=build . | xargs -r dirname | sort -u)
log=$(mktemp)
trap 'rm -f "$log"' EXIT
OMP_WAIT_POLICY=passive go test -count=1 -timeout 60m -v -run "$pattern" "${packages[@]}" | tee "$log"
for name in "${names[@]}"; do
	grep -qF -e "--- PASS: $name (" "$log" || { echo "$name in scripts/slow-tests.txt did not run" >&2 && exit 1; }
done
