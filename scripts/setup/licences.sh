#!/usr/bin/env bash
# Lays the licences of what mp is made of under DIR, a folder for each: the Go modules and the parts of the web page that are compiled in,
# and the libraries that are passed on beside it.
#
#   scripts/setup/licences.sh DIR LIBRARY...    LIBRARY is a file of libtorch, of CUDA or of a package of the system
set -euo pipefail

dir=$(realpath -m "$1")
shift
cd "$(dirname "$0")/../.."
named=(-type f -size +0 -not -name '*.go' -not -path '*/testdata/*' \( -iname 'licen[sc]e*' -o -iname 'copying*' -o -iname 'notice*' -o -iname patents \))

# keep NAME FOLDER [WHICH] copies the licences in a folder and below it; WHICH is for find.
keep() {
	local found
	[ -e "$dir/$1" ] && return
	while read -r found; do install -D -m 644 "$2/$found" "$dir/$1/$found"; done < <(find -L "$2" "${@:3}" "${named[@]}" -printf '%P\n')
	[ -e "$dir/$1" ]
}

mapfile -t modules < <(go version -m mp | awk '$1 == "dep" { print $2 }')
while read -r module folder; do
	keep "$module" "$folder" || { echo "scripts/setup/licences.sh: no licence file found for $module" >&2 && exit 1; }
done < <(go list -m -f '{{.Path}} {{.Dir}}' "${modules[@]}")
# Distributions move Go's licence out of GOROOT. That of golang.org/x is the same.
install -D -m 644 "$dir/golang.org/x/sys/LICENSE" "$dir/go/LICENSE"
keep uplot run/web/static/vendor/uplot

for library in "$@"; do
	real=$(realpath "$library")
	case $real in
	*/torch/lib/*) keep torch "$(echo "${real%/torch/lib/*}"/torch-*.dist-info)" ;;
	*/nvidia/*) keep nvidia "${real%%/nvidia/*}" -path '*/nvidia_*.dist-info/*' ;;
	*) # The runtime of another GCC has the licence of the system's.
		if package=$(dpkg -S "$real" 2>/dev/null || dpkg -S "${real#/usr}" 2>/dev/null || dpkg -S "*/${library##*/}" 2>/dev/null); then
			package=${package%%:*}
			install -D -m 644 "/usr/share/doc/$package/copyright" "$dir/$package/copyright"
		else
			package=$(rpm -qf --queryformat '%{NAME}' "$real")
			keep "$package" "/usr/share/licenses/$package"
		fi
		;;
	esac || { echo "scripts/setup/licences.sh: no licence file found for $library; if it is part of libtorch, remove ${real%%/site/*}/site and run make again" >&2 && exit 1; }
done
