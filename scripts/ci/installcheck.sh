#!/usr/bin/env bash
# Bootstraps a root file system with nothing but a toolchain, and installs the last commit there as an ordinary user (userinstall.sh).
# It shares no cache with this machine. It needs root and debootstrap, and micromamba for the toolchains of conda-forge.
#
#   scripts/ci/installcheck.sh oldest    Debian 12, with the oldest versions of docs/install.md from conda-forge
#   scripts/ci/installcheck.sh debian    Debian unstable, with its own packages
#   scripts/ci/installcheck.sh conda     Debian 12, with the newest Go and the newest versions of conda-forge, which need a newer C++ runtime than the system's
set -euo pipefail

certificates=/etc/ssl/certs/ca-certificates.crt

# run_as USER COMMAND... runs a command in $root. Its mounts and processes end with it.
run_as() {
	local network
	mapfile -t network < <(env | grep -iE '^((https?|no)_proxy|PIP_(EXTRA_)?INDEX_URL|GOPROXY)=')
	# shellcheck disable=SC2016
	unshare --mount --pid --fork --kill-child --mount-proc="$root/proc" sh -ec '
		root=$1 user=$2 && shift 2
		mount --rbind /dev "$root/dev"
		mount --rbind /sys "$root/sys"
		chroot --userspec "$user:$user" "$root" "$@"' sh "$root" "$1" \
		env -i PATH=/usr/local/bin:/usr/bin:/usr/sbin LANG=C.UTF-8 HOME="/home/$1" DEBIAN_FRONTEND=noninteractive \
		SSL_CERT_FILE=$certificates PIP_CERT=$certificates "${network[@]}" "${@:2}"
}

# configure_root PACKAGE... adds Debian packages, a user, and this machine's network settings.
configure_root() {
	apt-config dump Acquire | grep -iE 'proxy|check-' >"$root/etc/apt/apt.conf.d/host" || true
	cp /etc/hosts "$root/etc/"
	run_as root apt-get -qq update
	run_as root apt-get -qq install --no-install-recommends ca-certificates git passwd "$@" >/dev/null
	cp $certificates "$root$certificates"
	run_as root useradd --create-home user
}

# install_conda PACKAGE... creates the user's environment "mp".
install_conda() {
	cp "$(command -v micromamba)" "$root/usr/local/bin/"
	run_as user micromamba create --quiet --yes --ssl-verify $certificates --name mp --channel conda-forge conda-gcc-specs make pip libjpeg-turbo "$@"
}

main() {
	local suite=bookworm debian=() conda=() activate=()
	case ${1:-} in
	oldest) conda=(gxx=16 sysroot_linux-64=2.34 go=1.21 python=3.14) ;;
	debian) suite=sid debian=(g++ make golang-go python3-pip python3-venv libjpeg-dev) ;;
	conda) conda=(gxx go python) ;;
	*) echo "usage: scripts/ci/installcheck.sh oldest|debian|conda" >&2 && exit 64 ;;
	esac
	if [ ${#conda[@]} != 0 ] && ! command -v micromamba >/dev/null; then echo "this check needs micromamba on PATH" >&2 && exit 1; fi
	if [ "$(id -u)" != 0 ]; then exec sudo --preserve-env env "PATH=$PATH:/usr/sbin" "$0" "$@"; fi
	cd "$(dirname "$0")/../.."
	scripts/testtools.sh debootstrap

	root=$(mktemp -d /var/tmp/mp-install-XXXXXX)
	trap 'rm -rf --one-file-system "$root"' EXIT
	chmod 755 "$root"
	debootstrap --variant=minbase $suite "$root" | tail -n 5
	configure_root "${debian[@]}"
	if [ ${#conda[@]} != 0 ]; then
		install_conda "${conda[@]}"
		activate=(micromamba run --name mp)
	fi
	# conda-forge's Go can be older than that of go.mod, and even a patch release can tighten the rules of cgo.
	if [ "$1" = conda ]; then activate+=(env "GOTOOLCHAIN=go$(go list -m -f '{{.Version}}' go@latest)"); fi
	git bundle create --quiet "$root/mp.bundle" HEAD --tags
	run_as user git -c advice.detachedHead=false clone --quiet /mp.bundle /home/user/mp
	run_as user "${activate[@]}" /home/user/mp/scripts/ci/userinstall.sh
}

main "$@"
