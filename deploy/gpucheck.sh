#!/usr/bin/env bash
# Released docs name this path.
exec make -C "$(dirname "$0")/.." gpu-check
