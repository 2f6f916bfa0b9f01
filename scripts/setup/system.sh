#!/usr/bin/env bash
# Says which command brings a tool that is missing here, and ends with 1. Root gets the one library that no registry of Go or Python
# carries: the headers of libjpeg-turbo.
set -euo pipefail

sudo=
if [ "$(id -u)" != 0 ]; then sudo="sudo "; fi

# with DEBIAN FEDORA is the command that installs a package, which the two families call differently.
with() {
	if command -v apt-get >/dev/null; then echo "${sudo}apt-get install -y $1"; elif command -v dnf >/dev/null; then echo "${sudo}dnf install -y $2"; else echo "install $1"; fi
}
need() {
	echo "mp needs $1: $2" >&2
	exit 1
}

wanted=$(sed -n 's/^go //p' "$(dirname "$0")/../../go.mod")
version=$(go version 2>/dev/null | sed 's/.*go1\.\([0-9]*\).*/\1/' || true)
if [ "${version:-0}" -lt 21 ]; then # from 1.21 on Go fetches the version that go.mod names
	need "Go 1.21 or later" "curl -fsSL https://go.dev/dl/go$wanted.linux-amd64.tar.gz | ${sudo}tar -xzC /usr/local && export PATH=/usr/local/go/bin:\$PATH"
fi
if ! echo 'int main() { auto f = []<class T>(T x) { return x; }; return f(0); }' | g++ -std=c++20 -fsyntax-only -x c++ - 2>/dev/null; then need "g++ 10 or later" "$(with g++ gcc-c++)"; fi
if ! python3 -m pip --version >/dev/null 2>&1; then need "Python 3 with pip" "$(with "python3 python3-pip" python3-pip)"; fi
if ! printf '#include <stdio.h>\n#include <jpeglib.h>\n' | g++ -E -x c++ - >/dev/null 2>&1; then
	install=$(with libjpeg-dev libjpeg-turbo-devel)
	if [ -n "$sudo" ]; then need "libjpeg-turbo's headers" "$install"; fi
	if command -v apt-get >/dev/null; then apt-get update -qq; fi
	$install >/dev/null
fi
