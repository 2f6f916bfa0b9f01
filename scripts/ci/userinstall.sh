#!/usr/bin/env bash
# Runs the README's two commands in this fresh clone, then installs mp in each way of docs/install.md and uses it. installcheck.sh calls it.
set -euo pipefail
cd "$(dirname "$0")/../.."

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

# check_install REQUIREMENT installs into a new virtual environment, and uses mp without this clone's libraries.
check_install() {
	python3 -m venv --clear "$dir/venv"
	"$dir/venv/bin/pip" install "$1"
	# pip tolerates a failed CUDA build here, but would not on a machine with a GPU.
	if cat "$dir"/venv/lib/*/site-packages/mp_trainer/lib/libmpcuda.log 2>/dev/null; then return 1; fi
	mv build build.hidden
	PATH=$dir/venv/bin:$PATH scripts/ci/smoke.sh
	mv build.hidden build
}

id
getconf GNU_LIBC_VERSION
g++ -dumpfullversion
go version
python3 --version

make demo
make test
check_install .
make wheel
check_install ./mp_trainer-*.whl
check_install "git+file://$PWD"
