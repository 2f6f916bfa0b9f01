#!/usr/bin/env bash
# Makes ./mp-VERSION-linux-x86_64.tar.gz of a wheel and libtorch: a folder with bin/mp, which runs wherever it is unpacked. With the libraries
# of CUDA where make has fetched them.
#
#   scripts/setup/tarball.sh WHEEL
set -euo pipefail

wheel=$(realpath "$1")
cd "$(dirname "$0")/../.."
torch=$(realpath "${LIBTORCH:-build/site/torch}")
site=$(dirname "$torch")
name=mp-$(basename "$wheel" | cut -d- -f2)
out=build/tarball/$name

rm -rf build/tarball
mkdir -p "$out"/{bin,lib}
python3 -m zipfile -e "$wheel" "$out/lib"
rm -r "$out"/lib/*.dist-info "$out"/lib/mp_trainer/{*.py,*.txt,py.typed,_export,_method}
chmod 755 "$out/lib/mp_trainer/bin/mp"
ln -s ../lib/mp_trainer/bin/mp "$out/bin/mp"

# Where the libraries look for libtorch, and libtorch for CUDA (backend.py).
to=$out/lib/mp_trainer/site
mkdir -p "$to/torch/lib"
cp -L "$torch"/lib/lib{c10,torch_cpu}.so "$torch"/lib/libgomp*.so* "$to/torch/lib/"
cp "$torch/version.py" "$to/torch/"
if compgen -G "$site/nvidia/*/lib/libcublas.so.*" >/dev/null; then
	for library in "$torch"/lib/lib{torch_cuda,torch_cuda_linalg,c10_cuda,torch_nvshmem,caffe2_nvrtc}.so; do [ ! -e "$library" ] || cp "$library" "$to/torch/lib/"; done
fi
(cd "$site" && find nvidia -path '*/lib/*' -name '*.so*' -exec install -D -m 755 {} "$OLDPWD/$to/{}" \;)
scripts/setup/licences.sh "$out/lib/mp_trainer/licences" "$torch/lib/libtorch_cpu.so" $(find "$site/nvidia" -name 'libcudart.so*' | head -n 1)

tar -C build/tarball --owner 0 --group 0 --sort name -czf "$name-linux-x86_64.tar.gz" "$name"
rm -rf build/tarball
ls "$name-linux-x86_64.tar.gz"
