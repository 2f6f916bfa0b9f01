#!/usr/bin/env bash
# Released docs name this path.
exec "$(dirname "$0")/../scripts/gpucheck.sh" "$@"
