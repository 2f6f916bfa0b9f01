#!/usr/bin/env bash
# Names every build tool that is missing, and one command that installs them all. Exit status 1: the build cannot start.
# As root, it announces that command on standard output and runs it, if the system's own packages are enough.
#
#   scripts/setup/system.sh [check]    check: never install
set -euo pipefail
cd "$(dirname "$0")/../.."

has() { command -v "$1" >/dev/null; }

# is_below FOLDER COMMAND
is_below() { [ -n "$1" ] && [[ $(command -v "$2") = "$1"/* ]]; }

# add_missing NAME DEBIAN FEDORA CONDA records a tool and its packages.
add_missing() {
	missing+=("$1")
	apt_packages+=${2:+ $2}
	dnf_packages+=${3:+ $3}
	conda_packages+=${4:+ $4}
}

# add_optional records a tool that pip's installation needs, but make does not.
add_optional() {
	add_missing "$@"
	optional=$((optional + 1))
}

check_commands() {
	has make || add_missing make make make make
	has awk || add_missing awk gawk gawk gawk
	has find || add_missing find findutils findutils findutils
	has tar || add_missing tar tar tar tar
}

check_go() {
	local version minor=0 failure wanted
	version=$(GOTOOLCHAIN=local go version 2>/dev/null) || true
	if [[ $version =~ go1\.([0-9]+) ]]; then minor=${BASH_REMATCH[1]}; fi

	# From 1.21 on, Go downloads the version that go.mod names.
	if [ "$minor" -ge 21 ]; then
		if failure=$(go list -m 2>&1); then return; fi
		echo "$failure" >&2
		wanted=$(sed -n 's/^toolchain go//p' go.mod)
		add_missing "Go $wanted, which Go downloads if GOTOOLCHAIN, GOSUMDB and the network permit it" "" "" ""
		shell_steps+=("export GOTOOLCHAIN=auto GOSUMDB=sum.golang.org")
		return
	fi

	needs_go=1
	if ! has go; then
		add_missing "Go 1.21 or later" golang-go golang "'go>=1.21'"
		return
	fi
	add_missing "Go 1.21 or later (found 1.$minor)" "" "" "'go>=1.21'"
	if ! is_below /usr/bin go && ! is_below /bin go; then has_own_go=1; fi
}

check_compiler() {
	if ! has g++; then
		add_missing "g++ 16 or later" g++ gcc-c++ "'gxx>=16'"
	elif ! g++ -fsyntax-only -x c++ - 2>/dev/null <<<'static_assert(__GNUC__ >= 16, "");'; then
		add_missing "g++ 16 or later (found an older one)" "" "" "'gxx>=16'"
		is_system_too_old=1
	fi
	if ! g++ -E -x c++ - >/dev/null 2>&1 <<<$'#include <stdio.h>\n#include <jpeglib.h>'; then
		add_missing "the headers of libjpeg-turbo" libjpeg-dev libjpeg-turbo-devel "libjpeg-turbo conda-gcc-specs"
	fi
}

check_python() {
	if ! has python3; then
		add_missing "Python 3.12 or later, with pip and venv" "python3 python3-pip python3-venv" "python3 python3-pip" "python=3.14 pip"
		return
	fi
	if ! python3 -c 'import sys; sys.exit(sys.version_info < (3, 12))' 2>/dev/null; then
		add_optional "Python 3.12 or later (found an older one)" "" "" "python=3.14"
		is_system_too_old=1
	fi

	if ! python3 -m pip --version >/dev/null 2>&1; then
		if is_below "${VIRTUAL_ENV:-}" python3 || is_below "${CONDA_PREFIX:-}" python3; then
			add_missing "pip in the active environment" "" "" ""
			shell_steps+=("python3 -m ensurepip")
		else
			add_missing pip python3-pip python3-pip pip
		fi
	fi
	if ! python3 -c 'import ensurepip' 2>/dev/null; then
		add_optional "Python's venv" python3-venv python3-libs python
	fi
}

# add_system_steps adds the commands of apt or dnf, and those that replace their Go if it is too old.
add_system_steps() {
	if has apt-get; then
		# A new system has no package lists.
		if [ -n "$apt_packages" ]; then steps+=("${sudo}apt-get update" "${sudo}apt-get install -y$apt_packages"); fi
	elif [ -n "$dnf_packages" ]; then
		steps+=("${sudo}dnf install -y$dnf_packages")
	fi

	local installer
	printf -v installer %q "$PWD/scripts/setup/go.sh"
	if [ -n "$has_own_go" ]; then # sudo would not find it, and it may precede /usr/local/bin
		shell_steps+=("$installer ~/.local" "export PATH=~/.local/bin:\$PATH")
	elif [ -n "$needs_go" ]; then
		steps+=("$sudo$installer /usr/local")
	fi
}

# find_missing sets missing and command. Root may run the command unless it changes the user's shell or environments.
find_missing() {
	missing=() steps=() shell_steps=()
	apt_packages='' dnf_packages='' conda_packages=''
	needs_go='' has_own_go='' is_system_too_old='' optional=0
	check_commands
	check_go
	check_compiler
	check_python

	local conda=${CONDA_EXE:-${MAMBA_EXE:-conda}}
	conda=${conda##*/}
	if is_below "${CONDA_PREFIX:-}" g++; then # it ignores the system's headers
		if [ -n "$conda_packages" ]; then shell_steps=("$conda install -y -c conda-forge$conda_packages" "${shell_steps[@]}"); fi
	elif [ -z "$is_system_too_old" ] && { has apt-get || has dnf; }; then
		add_system_steps
	else
		shell_steps=("$conda create -y -n mp -c conda-forge 'gxx>=16' conda-gcc-specs make go python=3.14 pip libjpeg-turbo" "$conda activate mp")
	fi

	printf -v command '%s && ' "${steps[@]}" "${shell_steps[@]}"
	command=${command% && }
}

is_ready() { [ ${#missing[@]} = "$optional" ]; }

# print_missing SENTENCE
print_missing() {
	echo "These build tools are missing:"
	printf '  - %s\n' "${missing[@]}"
	printf '%s\n\n  %s\n\n' "$1" "$command"
}

sudo=
if [ "$(id -u)" != 0 ]; then sudo="sudo "; fi
find_missing
if is_ready; then
	if [ "$optional" != 0 ]; then print_missing "make continues without them. To install mp with pip, first run:" >&2; fi
	exit 0
fi

if [ -z "$sudo" ] && [ ${#shell_steps[@]} = 0 ] && [ "${1:-}" != check ]; then
	print_missing "You are root, so the build now installs them with:"
	if ! DEBIAN_FRONTEND=noninteractive bash -c "$command"; then echo "The installation failed." >&2; fi
	hash -r
	find_missing
	if is_ready; then exit 0; fi
fi

print_missing "Install them with this command, then try again:" >&2
echo "docs/install.md shows how to get all tools from conda-forge, without root." >&2
exit 1
