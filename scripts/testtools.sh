#!/usr/bin/env bash
# Installs Debian's packages of the tools that some checks need, unless they are present. Exit status 1: a tool is still missing.
#
#   scripts/testtools.sh [chromium] [fonts-dejavu-core] [python3-venv] [shellcheck] [clang-tidy-22]
set -uo pipefail

present() {
	case $1 in
	chromium) command -v chromium || command -v chromium-browser || command -v google-chrome ;;
	fonts-dejavu-core) find /usr/share/fonts -name DejaVuSans.ttf 2>/dev/null | grep . ;;
	python3-venv) python3 -c 'import ensurepip' 2>/dev/null ;;
	*) command -v "$1" ;;
	esac >/dev/null
}

apt=(env DEBIAN_FRONTEND=noninteractive apt-get -qq -y --no-install-recommends)
if [ "$(id -u)" != 0 ]; then apt=(sudo --non-interactive "${apt[@]}"); fi

status=0 updated=
for tool in "$@"; do
	if present "$tool"; then continue; fi
	echo "installing $tool"
	if [ -z "$updated" ]; then "${apt[@]}" update; fi
	updated=1
	# New versions of shellcheck add findings: that of Debian 12 is preferred.
	if [ "$tool" = shellcheck ] && "${apt[@]}" install 'shellcheck=0.9.0*' >/dev/null 2>&1; then continue; fi
	if ! "${apt[@]}" install "$tool" >/dev/null; then
		echo "cannot install $tool: on Debian, run sudo apt-get install $tool" >&2
		if [[ $tool = clang-* ]]; then echo "On Ubuntu, first add the repository of https://apt.llvm.org" >&2; fi
		status=1
	fi
done
exit $status
