#!/usr/bin/env bash
# Lays the root of mp's container image under DIR: ./mp, the libraries that it loads and those that they load, names for
# users, certificates, licences. Our libraries and libtorch lie below usr/lib/mp as they do in build/, where ./mp looks for them by its
# own place; those of the system keep their paths, because programs find them by these.
#
#   scripts/rootfs.sh DIR      SOURCE_DATE_EPOCH=SECONDS gives every file that time
#   scripts/rootfs.sh DIR libtorch|program    one of the image's two layers: libtorch and CUDA as hard links, or the rest
set -euo pipefail

dir=$(realpath -m "$1")
part=${2:-all}
cd "$(dirname "$0")/.."
torch=$(realpath "${LIBTORCH:-build/site/torch}")
site=$(dirname "$torch")
lib=$(realpath build/lib)
if [ "$part" != libtorch ] && { [ ! -x mp ] || [ ! -e build/lib/libmpops.so ]; }; then
	echo "scripts/rootfs.sh: ./mp or its libraries are missing: run make first" >&2
	exit 1
fi
if [ -n "$(ls -A "$dir" 2>/dev/null)" ] && ! { [ -d "$dir/scratch" ] && [ -d "$dir/var/cache/mp" ] && [ ! -e "$dir/bin/sh" ]; }; then
	echo "scripts/rootfs.sh: $dir is not an image that this script made: choose a new folder" >&2
	exit 1
fi
rm -rf "$dir"

# Libraries, each once.
lay() {
	local f to
	for f in "$@"; do
		to=$(realpath "$(dirname "$f")")/$(basename "$f")
		case $to in
		"$lib"/*) to=/usr/lib/mp/lib/${to#"$lib"/} ;;
		"$site"/*) to=/usr/lib/mp/site/${to#"$site"/} ;;
		/lib* | /usr/lib*) to=$(realpath -s "$f") ;;
		*) to=/usr/lib/${f##*/} ;; # the runtime of a compiler that is not the system's
		esac
		if [ -e "$dir$to" ]; then continue; fi
		case $part:$to in
		libtorch:/usr/lib/mp/site/*) mkdir -p "$dir$(dirname "$to")" && ln -L "$f" "$dir$to" ;;
		libtorch:* | program:/usr/lib/mp/site/*) ;;
		*) mkdir -p "$dir$(dirname "$to")" && cp -L --preserve=mode "$f" "$dir$to" ;;
		esac
	done
}

list_dependencies() {
	for f in "$@"; do ldd "$f" 2>/dev/null || true; done |
		awk '$2 == "=>" && $3 ~ /^\// { print $3 } $1 ~ /^\/.*ld-linux/ { print $1 }' | sort -u
}

finish() {
	find "$dir" -exec touch -h -d "@${SOURCE_DATE_EPOCH:-0}" {} +
	du -sh "$dir"
	exit
}

loaded=("$torch/lib/libtorch_cpu.so") verbs=()
if compgen -G "$site/nvidia/*/lib/libcublas.so.*" >/dev/null; then # opened when a GPU is asked for
	for f in "$torch"/lib/lib{torch_cuda,torch_cuda_linalg,c10_cuda}.so; do [ ! -e "$f" ] || loaded+=("$f"); done
	while read -r f; do loaded+=("$f"); done < <(find "$site/nvidia" -path '*/lib/*' -name '*.so*' | sort)
	# NCCL opens libibverbs by name for InfiniBand and RoCE, and that opens the providers of /etc/libibverbs.d.
	mapfile -t verbs < <(dpkg -L libibverbs1 ibverbs-providers 2>/dev/null | grep -E '\.(so[.0-9]*|driver)$')
fi
if [ "$part" = libtorch ]; then
	mapfile -t needed < <(list_dependencies "${loaded[@]}")
	lay "${loaded[@]}" "${needed[@]}"
	finish
fi

mkdir -p "$dir"/{etc/ssl/certs,etc/ld.so.conf.d,usr/bin,usr/lib,tmp,dev,proc,sys,scratch,var/lib/mp,var/cache/mp}
ln -s usr/lib "$dir/lib"
chmod 1777 "$dir/tmp"
if [ "$(id -u)" = 0 ]; then chown 65532:65532 "$dir"/{scratch,var/lib/mp,var/cache/mp}; fi # an engine's new volumes there take this owner
cp mp "$dir/usr/bin/mp"
for f in "${verbs[@]}"; do cp -P --parents "$f" "$dir"; done
loaded+=("$lib"/*.so "${verbs[@]}")
mapfile -t needed < <(list_dependencies mp "${loaded[@]}")
lay "${loaded[@]}" "${needed[@]}"
# In CDI mode, NVIDIA's container toolkit before 1.18 registers the driver only in a cache that exists.
echo 'include /etc/ld.so.conf.d/*.conf' >"$dir/etc/ld.so.conf"
/sbin/ldconfig -X -r "$dir"
rm -rf "$dir/var/cache/ldconfig"
others=()
for f in "${loaded[@]}" "${needed[@]}"; do [ "$(realpath "$(dirname "$f")")" = "$lib" ] || others+=("$f"); done
scripts/setup/licences.sh "$dir/usr/share/licenses" "${others[@]}"
printf 'root:x:0:0::/:\nmp:x:65532:65532::/tmp:\n' >"$dir/etc/passwd"
printf 'root:x:0:\nmp:x:65532:\n' >"$dir/etc/group"
printf 'hosts: files dns\n' >"$dir/etc/nsswitch.conf"
if [ -e /etc/ssl/certs/ca-certificates.crt ]; then cp -L /etc/ssl/certs/ca-certificates.crt "$dir/etc/ssl/certs/"; fi
finish
