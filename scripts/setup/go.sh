#!/usr/bin/env bash
# Installs the Go of go.mod in PREFIX/lib and links it in PREFIX/bin, unless the Go on PATH can build mp.
# The old Go downloads it as a module and verifies it, as Go 1.21 and later do by themselves.
#
#   scripts/setup/go.sh PREFIX
set -euo pipefail

if [ $# != 1 ] || ! command -v go >/dev/null; then
	echo "usage: scripts/setup/go.sh PREFIX, with any Go from 1.18 on PATH" >&2
	exit 64
fi
prefix=$(realpath -m "$1")
cd "$(dirname "$0")/../.."
toolchain=$(sed -n 's/^toolchain //p' go.mod)
module=golang.org/toolchain@v0.0.1-$toolchain.linux-amd64
goroot=$prefix/lib/$toolchain

# Fedora's Go does not download by default, and Go before 1.21 has no such setting and cannot parse go.mod.
if [[ $(cd / && go env GOTOOLCHAIN) = *auto ]]; then exit 0; fi
if go list -m >/dev/null 2>&1; then exit 0; fi

echo "installing $toolchain as $prefix/bin/go"
mkdir -p "$prefix"/{bin,lib}
work=$(mktemp -d "$goroot.XXXXXX")
trap 'rm -rf "$work"' EXIT
cd /
GOPATH=$work GOMODCACHE=$work GOSUMDB=${GOSUMDB:-sum.golang.org} go mod download -modcacherw "$module"

# A module has neither executable files nor further go.mod files.
cd "$work/$module"
chmod -R a+rX .
chmod -R a+x bin pkg/tool
find . -name _go.mod | while read -r file; do cp "$file" "${file%_go.mod}go.mod"; done

rm -rf "$goroot"
mv "$work/$module" "$goroot"
ln -sf "$goroot"/bin/{go,gofmt} "$prefix/bin/"
