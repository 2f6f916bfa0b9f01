#!/usr/bin/env bash
# Checks that two builds of mp behave alike, as a refactoring requires: help, exit codes, JSON, job files, events and weights. Each build also
# resumes a run of the other and opens its coordinator directory. Exits with 1 and prints a diff if they differ.
#
#   scripts/equivalent.sh A B      each is an mp executable or a commit, which is built after `make` in this checkout
set -euo pipefail
if [ $# != 2 ]; then
	echo "usage: scripts/equivalent.sh A B, where each is an mp executable or a commit" >&2
	exit 64
fi
root=$(realpath "$(dirname "$0")/..")

executable() {
	if [ -f "$1" ] && [ -x "$1" ]; then
		realpath "$1"
	elif commit=$(git -C "$root" rev-parse --quiet --verify --short "$1^{commit}"); then
		"$root/scripts/upgrade/earlier.sh" "$commit" "$root/build" "${LIBTORCH:-$root/build/site/torch}"
	else
		echo "$1 is neither an executable nor a commit" >&2
		return 64
	fi
}

a=$(executable "$1")
b=$(executable "$2")
exec python3 "$root/scripts/equivalent.py" "$a" "$b"
