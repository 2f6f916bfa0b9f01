#!/usr/bin/env bash
# Runs a `go test -race` command and fails on any race report. Tests start mp as child processes and kill or restart them, so a child's
# report would otherwise be lost with its log.
#
#   scripts/ci/race.sh COMMAND...
set -uo pipefail

reports=$(mktemp -d)
trap 'rm -rf "$reports"' EXIT
GORACE="log_path=$reports/race atexit_sleep_ms=0" OMP_WAIT_POLICY=passive "$@"
status=$?
if compgen -G "$reports/race.*" >/dev/null; then
	cat "$reports"/race.* >&2
	exit 1
fi
exit $status
