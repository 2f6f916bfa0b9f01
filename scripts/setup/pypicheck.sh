#!/usr/bin/env bash
# Fails if PyPI would refuse a wheel. twine, which must be on PATH, checks only the metadata and the description.
#
#   scripts/setup/pypicheck.sh WHEEL
set -euo pipefail

wheel=$1
name=${wheel##*/}
size=$(stat -c %s "$wheel")
status=0

refuse() {
	echo "PyPI would refuse $name, because $1" >&2
	status=1
}

if [[ $name = *+* ]]; then refuse "it has a local version: build it from an unmodified checkout of a release's tag"; fi
if [ "$size" -gt $((100 * 1024 * 1024)) ]; then refuse "it is larger than 100 MiB"; fi
twine check --strict "$wheel"
exit $status
