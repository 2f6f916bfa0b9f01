#!/usr/bin/env bash
# Makes the libraries that libtorch_cuda.so asks for beside CUDA's runtime, such as cuBLAS, so that it loads. Each has the functions that libtorch
# asks it for; those that answers.c lacks return 0.
#
#   libraries.sh TORCH OUT REST    TORCH is the folder of libtorch_cuda.so. The folder REST gets the sources of what it asks the driver, CUDA's
#                                  runtime and NCCL for, to complete what is written here
set -euo pipefail
here=$(dirname "$0") torch=$1 out=$2 rest=$3
asked=$(nm -D --undefined-only "$torch"/lib{c10_cuda,torch_cuda,torch_nvshmem,torch_python}.so | awk '$1 == "U" { print $2 }' | sort -u)

# Functions that start kernels, which are logged.
starts='(gemm|Gemm|gemv|cublasLtMatmul$|cudnnBackendExecute|cudnnConvolution(Forward|Backward|Bias)|cudnnBatchNormalization|cudnnPooling|cudnnSoftmax)'

# library SONAME VERSION PATTERN: functions whose names end with @VERSION, or fit the pattern where that is empty.
library() {
	local functions
	if [ -n "$2" ]; then functions=$(sed -n "s/@$2\$//p" <<<"$asked"); else functions=$(grep -E "^($3)[A-Za-z0-9_]*\$" <<<"$asked" || true); fi
	echo 'void log_of(const char *, ...) __asm__("_ZN7pretend3logEPKcz") __attribute__((weak));' >"$out/stubs.c" # of CUDA's runtime
	for f in $functions; do
		if [[ $f =~ $starts ]]; then echo "int $f(void) { if (log_of) log_of(\"library $f\"); return 0; }"; else echo "__attribute__((weak)) int $f(void) { return 0; }"; fi
	done >>"$out/stubs.c"
	echo "${2:-NONE} { global: *; };" >"$out/stubs.map"
	gcc -shared -fPIC -O1 -w -o "$out/$1" "$out/stubs.c" "$here/answers.c" -Wl,-soname,"$1" ${2:+-Wl,--version-script="$out/stubs.map"}
}
for name in libcublas.so.13 libcublasLt.so.13 libcudnn.so.9 libcufft.so.12 libcusparse.so.12; do library $name $name ""; done
library libnvshmem_host.so.3 NVSHMEM ""
library libcusparseLt.so.0 "" cusparseLt
library libcurand.so.10 "" curand
library libcufile.so.0 "" cuFile
rm "$out"/stubs.*

# The driver's functions do nothing. The runtime's answer that they are not supported: graphs, memory of other processes.
for f in $(nm -D --undefined-only "$torch/libcaffe2_nvrtc.so" | awk '$2 ~ /^cu/ { print $2 }'); do echo "__attribute__((weak)) int $f(void) { return 0; }"; done >"$rest/driver.c"
for f in $(sed -n 's/@libcudart.so.13$//p' <<<"$asked"); do echo "__attribute__((weak)) int $f(void) { return 801; }"; done >"$rest/runtime.c"
grep -E '^nccl[A-Za-z0-9_]*$' <<<"$asked" | sed 's/.*/__attribute__((weak)) int &(void) { return 5; }/' >"$rest/nccl.c" # ncclInvalidUsage
