package ops

// #include <stdlib.h>
// #include "csrc/ops.h"
import "C"

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"unsafe"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/cudalibs"
	"mp/internal/fastpath"
	"mp/ops/nvml"
)

// openGPUAdvice is appended to the error when a GPU cannot be opened.
const openGPUAdvice = "; train on the CPU with --cpu, or see `mp doctor`"

// initializeGPU loads CUDA and makes the device's GPU current for the calling thread. It also fills in the
// device's arithmetic, warning, library versions, UUID and NVML handle (monitor).
func (d *Device) initializeGPU(message *[C.MP_ERR]C.char) error {
	gpu := d.config.GPU
	driver, err := QueryDriver()
	if err != nil {
		return fmt.Errorf("open GPU %d: %w%s", gpu, err, openGPUAdvice)
	}
	if err := checkGPUIndex(gpu, len(driver.GPUs)); err != nil {
		return err
	}

	if err := LoadCUDA(d.config.LibDir, d.config.CustomCUDALib); err != nil {
		return fmt.Errorf("open GPU %d: %w%s", gpu, err, openGPUAdvice)
	}
	if err := statusError(C.mp_take_gpu(C.int(gpu), &message[0]), fmt.Sprintf("open GPU %d", gpu), message); err != nil {
		return err
	}

	g := driver.GPUs[gpu]
	d.arithmetic = g.Arithmetic()
	d.computeCapability = 10*g.Major + g.Minor
	// libtorch's default for matrix products depends on the environment.
	if err := statusError(C.mp_tf32(0, &message[0]), "disable TF32", message); err != nil {
		return err
	}

	if err := d.tryKernels(driver, message); err != nil {
		return err
	}
	var cudnn, cublas C.int64_t
	C.mp_cuda_versions(&cudnn, &cublas)
	d.libraries.CuDNN = formatVersion(int64(cudnn))
	d.libraries.CuBLAS = formatVersion(int64(cublas))
	d.uuid = g.UUID
	d.monitor = openMonitor(g.BusID)
	return nil
}

// tryKernels runs a kernel of mp's CUDA library, and disables the library if that fails or has failed before.
// It returns only a lack of memory, which says nothing about the library.
func (d *Device) tryKernels(driver Driver, message *[C.MP_ERR]C.char) error {
	if d.config.CustomCUDALib == "" {
		d.DisableKernels("mp's own CUDA library libmpcuda.so is missing, which makes steps much slower; " + rebuildAdvice(driver.major))
		return nil
	}
	if reason := d.FastPaths().Reason(fastpath.Kernels); reason != "" {
		d.DisableKernels(reason)
		return nil
	}
	defer d.FastPaths().Enter(fastpath.Kernels, "the first of mp's CUDA kernels", fastpath.KernelDeadline)()
	err := statusError(C.mp_try_own_cuda(C.int(d.config.GPU), &message[0]), "try "+d.config.CustomCUDALib, message)
	if errors.Is(err, ErrOutOfMemory) {
		return fmt.Errorf("GPU %d is full: check its other processes with nvidia-smi: %w", d.config.GPU, err)
	}
	if err != nil {
		d.DisableKernels(fmt.Sprintf("mp's own CUDA library does not run on this GPU, which makes steps slower: %v; %s", err, rebuildAdvice(driver.major)))
	}
	return nil
}

// WarmUp runs a few small operations on a GPU. This loads its libraries, which can take many
// seconds from a slow disk, and detects a faulty GPU early. On a CPU it does nothing.
func (d *Device) WarmUp(ctx context.Context) error {
	if d.IsCPU() {
		return nil
	}

	err := d.Do(ctx, func(s *Scope) error {
		const size, channels = 16, 8
		for _, dtype := range []DType{Float32, BFloat16, Float16} {
			x := s.Zeros(dtype, 1, channels, size, size)
			w := s.Leaf(s.Zeros(dtype, channels, channels, 3, 3))
			y := s.Conv2d(x, w, torch.Tensor{}, ConvGeometry{Padding: 1})
			z := s.Linear(s.Reshape(y, channels, -1), s.Zeros(dtype, channels, size*size), torch.Tensor{})
			for _, g := range s.Grad(s.Sum(z), w) {
				s.Item(s.Sum(g))
			}
		}
		return s.Err()
	})
	if err != nil {
		return fmt.Errorf("try GPU %d: %w", d.config.GPU, err)
	}
	return nil
}

// TF32 sets whether a GPU may round the operands of float32 products to TF32's 10 mantissa bits.
// The setting is process-wide. It returns the previous setting.
func (s *Scope) TF32(allow bool) (before bool) {
	before = s.device.tf32
	s.device.tf32 = allow
	message := s.errorBuffer()
	if s.err == nil && !s.device.IsCPU() {
		s.Fail(statusError(C.mp_tf32(C.int(boolToInt(allow)), &message[0]), "allow TF32", message))
	}
	return before
}

// Arithmetic returns a readable description of the hardware properties that determine rounding.
// Devices with different descriptions do not give bit-identical results. cuBLAS guarantees
// reproducibility only for the same architecture and number of multiprocessors.
func (d *Device) Arithmetic() string { return d.arithmetic }

// Libraries returns the versions of libtorch and, for a GPU, of cuDNN and cuBLAS, which affect rounding too.
func (d *Device) Libraries() cudalibs.Versions { return d.libraries }

// formatVersion formats a version of the form major*10000 + minor*100 + patch; empty for 0.
func formatVersion(v int64) string {
	if v == 0 {
		return ""
	}
	return fmt.Sprintf("%d.%d.%d", v/10000, v/100%100, v%100)
}

// UUID identifies the GPU across processes, regardless of which GPUs they see. It is empty for a
// CPU.
func (d *Device) UUID() string { return d.uuid }

// Warning describes a non-fatal problem with the device, or is empty.
func (d *Device) Warning() string { return d.warning }

// LoadCUDA loads libtorch_cuda.so from libDir, and the custom CUDA library from customLib, which
// may be empty. Call it before the process creates any tensor.
func LoadCUDA(libDir, customLib string) error {
	preloadCUDA12(libDir)
	torchPath := C.CString(filepath.Join(libDir, "libtorch_cuda.so"))
	customPath := C.CString(customLib)
	defer C.free(unsafe.Pointer(torchPath))
	defer C.free(unsafe.Pointer(customPath))
	var message [C.MP_ERR]C.char
	return statusError(C.mp_open_cuda(torchPath, customPath, &message[0]), "load CUDA", &message)
}

// checkGPUIndex returns an error if a machine with n GPUs has no GPU of that index.
func checkGPUIndex(gpu, n int) error {
	switch {
	case gpu < n:
		return nil
	case n == 1:
		return fmt.Errorf("open GPU %d: this machine has one, GPU 0: %w", gpu, ErrNoDevice)
	}
	return fmt.Errorf("open GPU %d: this machine has %d, GPU 0 to %d: %w", gpu, n, n-1, ErrNoDevice)
}

// openMonitor looks up a GPU in NVML by its PCI bus ID, because CUDA's indices depend on environment
// variables. It returns nil on failure, since statistics are optional.
func openMonitor(busID string) *nvml.Device {
	library, err := nvml.Open()
	if err != nil {
		return nil
	}
	device, err := library.DeviceByBusID(busID)
	if err != nil {
		return nil
	}
	return &device
}

// Usage returns the GPU's usage by all processes. It returns false on a CPU, or if NVML fails. It is
// safe for concurrent use.
func (d *Device) Usage() (nvml.Usage, bool) {
	if d.monitor == nil {
		return nvml.Usage{}, false
	}
	u, err := d.monitor.Usage()
	return u, err == nil
}

// Arithmetic returns the Device.Arithmetic of this GPU.
func (g GPU) Arithmetic() string {
	return fmt.Sprintf("a GPU of compute capability %d.%d with %d multiprocessors", g.Major, g.Minor, g.Multiprocessors)
}
