#!/usr/bin/env bash
# Prints the Go packages whose tests belong to a group. Every package with tests is in exactly one.
#
#   scripts/ci/packages.sh early|unit|integration|simulator
#
# The early ones are unit tests that need nothing from build/, so they run while libtorch is downloaded.
set -euo pipefail
cd "$(dirname "$0")/../.."

# classify PACKAGE DEPENDENCIES
classify() {
	case $1 in
	test/pretendgpu) echo simulator ;;
	test/e2e | test/reference) echo unit ;;
	test/archtest | test/testenv) echo early ;;
	cmd | cmd/* | test/* | scripts | scripts/bench | scripts/demo | docs | python | worker | worker/train | run/web | app/bench | app/drill | app/faultcluster) echo integration ;;
	*) if [[ " $2" = *" mp/ops"* ]] || grep -qE 'testenv\.(Python|PeersPython|Built)' "$1"/*_test.go; then echo unit; else echo early; fi ;;
	esac
}

go list -test -f '{{.ImportPath}} {{join .Deps " "}}' ./... | sed -n 's|^mp/\([^ ]*\)\.test |\1 |p' | while read -r package dependencies; do
	if [ "$(classify "$package" "$dependencies")" = "$1" ]; then echo "./$package"; fi
done
