#!/usr/bin/env bash
# Says which command brings a tool that is missing here, and ends with 1. Root gets the one library that no registry of Go or Python
# carries: the headers of libjpeg-turbo.
set -euo pipefail

sudo=
if [ "$(id -u)" != 0 ]; then sudo="sudo "; fi

# with DEBIAN FEDORA CONDA is the command that installs a package, which each of them calls differently.
with() {
	if [ -n "${CONDA_PREFIX:-}" ] && [ "$(command -v g++)" = "$CONDA_PREFIX/bin/g++" ]; then # it ignores the system's headers
		echo "conda install -c conda-forge $3"
	elif command -v apt-get >/dev/null; then echo "${sudo}apt-get install -y $1"; elif command -v dnf >/dev/null; then echo "${sudo}dnf install -y $2"; else echo "install $1"; fi
}
need() {
	echo "mp needs $1: $2" >&2
	if [ -n "$sudo" ]; then echo "docs/install.md shows how to get all tools without root." >&2; fi
	exit 1
}

cd "$(dirname "$0")/../.."
wanted=$(sed -n 's/^toolchain go//p' go.mod)
version=$(GOTOOLCHAIN=local go version 2>/dev/null | sed 's/.*go1\.\([0-9]*\).*/\1/' || true)
if [ "${version:-0}" -lt 21 ]; then # from 1.21 on Go fetches the version that go.mod names
	need "Go 1.21 or later" "mkdir -p ~/.local && curl -fsSL https://go.dev/dl/go$wanted.linux-amd64.tar.gz | tar -xzC ~/.local && export PATH=~/.local/go/bin:\$PATH"
fi
if ! go list -m >/dev/null; then need "Go ${wanted%.*}" "install it, or let Go download it: export GOTOOLCHAIN=auto"; fi
if ! printf '#include <bit>\nint bits = std::bit_cast<int>(1.f);\n' | g++ -std=c++20 -fsyntax-only -x c++ - 2>/dev/null; then need "g++ 11 or later" "$(with g++ gcc-c++ "'gxx>=11'")"; fi
if ! python3 -m pip --version >/dev/null 2>&1; then need "Python 3 with pip" "$(with "python3 python3-pip" python3-pip pip)"; fi
if ! printf '#include <stdio.h>\n#include <jpeglib.h>\n' | g++ -E -x c++ - >/dev/null 2>&1; then
	install=$(with libjpeg-dev libjpeg-turbo-devel "libjpeg-turbo conda-gcc-specs")
	case $install in
	apt-get*) apt-get update -qq ;;
	dnf*) ;;
	*) need "libjpeg-turbo's headers" "$install" ;;
	esac
	$install >/dev/null
fi
