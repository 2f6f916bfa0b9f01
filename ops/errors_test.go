package ops

import (
	"errors"
	"strings"
	"testing"
)

// The messages are those of libtorch 2.11 and CUDA 13.
func TestClassifyError(t *testing.T) {
	for _, c := range []struct {
		message string
		is      error
		advice  string
	}{
		{"[enforce fail at alloc_cpu.cpp:127] err == 0. DefaultCPUAllocator: can't allocate memory: you tried to allocate 70368744177664 bytes. Error code 12 (Cannot allocate memory)", ErrOutOfMemory, ""},
		{"CUDA out of memory. Tried to allocate 20.00 MiB. GPU 0 has a total capacity of 139.72 GiB of which 12.00 MiB is free. Including non-PyTorch memory, this process has 139.70 GiB memory in use.", ErrOutOfMemory, ""},
		{"CUDA out of memory. Tried to allocate 20.00 MiB. GPU 0 has a total capacity of 10.24 MiB of which 10.24 MiB is free. Of the allocated memory 0 bytes is allocated by PyTorch", ErrOutOfMemory, ""},
		{"CUDA error: out of memory\nCUDA kernel errors might be asynchronously reported at some other API call", ErrOutOfMemory, ""},
		{"CUDA error: CUBLAS_STATUS_ALLOC_FAILED when calling `cublasCreate(handle)`", ErrOutOfMemory, ""},
		{"cuDNN error: CUDNN_STATUS_ALLOC_FAILED", ErrOutOfMemory, ""},
		{"/opt/torch/lib/libtorch_cuda.so: cannot open shared object file: No such file or directory", ErrNoDevice, "without CUDA"},
		{"CUDA initialization: The NVIDIA driver on your system is too old (found version 12040). Please update your GPU driver by downloading and installing a new version", ErrNoDevice, "580 or newer"},
		{"CUDA error: CUDA driver version is insufficient for CUDA runtime version", ErrNoDevice, "580 or newer"},
		{"Found no NVIDIA driver on your system. Please check that you have an NVIDIA GPU", ErrNoDevice, "580 or newer"},
		{"CUDA error: invalid device ordinal", ErrNoDevice, "nvidia-smi -L"},
		{"CUDA error: no kernel image is available for execution on the device", ErrNoDevice, "generation"},
		{"CUDA error: CUDA-capable device(s) is/are busy or unavailable", ErrDevice, "another --gpu"},
		{"CUDA error: exclusive-thread device already in use by a different thread", ErrDevice, "another --gpu"},
		{"Unexpected error from cudaGetDeviceCount(). Did you run some cuda functions before calling NumCudaDevices() that might have already set an error? Error 802: system not yet initialized", ErrDevice, "fabricmanager"},
		{"CUDA error: uncorrectable ECC error encountered", ErrDevice, "Xid errors"},
		{"CUDA error: an illegal memory access was encountered", ErrDevice, "start again"},
		{"CUDA error: device-side assert triggered", ErrDevice, "start again"},
		{"CUDA error: unknown error\nCUDA kernel errors might be asynchronously reported at some other API call", ErrDevice, "Xid errors"},
		{"CUDA error: CUBLAS_STATUS_EXECUTION_FAILED when calling `cublasSgemm( handle, opa, opb, m, n, k, &alpha, a, lda, b, ldb, &beta, c, ldc)`", ErrDevice, "start again"},
		{"CUDA initialization: CUDA unknown error - this may be due to an incorrectly set up environment", ErrDevice, "start again"},
		{"cuDNN error: CUDNN_STATUS_EXECUTION_FAILED", ErrDevice, "start again"},
	} {
		err := classifyError(c.message)
		if !errors.Is(err, c.is) || !strings.Contains(err.Error(), c.advice) {
			t.Errorf("%s:\ngot %v, want %v with advice about %q", c.message, err, c.is, c.advice)
		}
		for _, noise := range []string{"\n", "PyTorch"} {
			if strings.Contains(err.Error(), noise) {
				t.Errorf("the error contains %q: %v", noise, err)
			}
		}
	}
	for _, message := range []string{
		"mat1 and mat2 shapes cannot be multiplied (2x3 and 4x5)",
		"cuDNN error: CUDNN_STATUS_NOT_SUPPORTED",
		"CUDA error: invalid configuration argument",
	} {
		err := classifyError(message)
		for _, known := range []error{ErrOutOfMemory, ErrNoDevice, ErrDevice} {
			if errors.Is(err, known) {
				t.Errorf("%v wraps %v, want a plain error", err, known)
			}
		}
	}
}
