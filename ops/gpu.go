package ops

// #include <stdlib.h>
// #include "csrc/ops.h"
import "C"

import (
	"context"
	"fmt"
	"path/filepath"
	"unsafe"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/cudalibs"
	"mp/ops/nvml"
)

// otherwise is what to do where a GPU cannot be opened.
const otherwise = "; train on the CPU with --cpu, or see `mp doctor`"

// prepareGPU opens CUDA and takes the device's GPU for the calling thread.
func (d *Device) prepareGPU(message *[C.MP_ERR]C.char) error {
	gpu := d.config.GPU
	driver, err := AskDriver()
	if err != nil {
		return fmt.Errorf("open GPU %d: %w%s", gpu, err, otherwise)
	}
	if err := within(gpu, len(driver.GPUs)); err != nil {
		return err
	}
	if err := LoadCUDA(d.config.LibDir, d.config.OwnCUDA); err != nil {
		return fmt.Errorf("open GPU %d: %w%s", gpu, err, otherwise)
	}
	if err := check(C.mp_take_gpu(C.int(gpu), &message[0]), fmt.Sprintf("open GPU %d", gpu), message); err != nil {
		return err
	}
	g := driver.GPUs[gpu]
	d.arithmetic = fmt.Sprintf("a GPU of compute capability %d.%d with %d multiprocessors", g.Major, g.Minor, g.Multiprocessors)
	switch err := check(C.mp_try_own_cuda(C.int(gpu), &message[0]), "try "+d.config.OwnCUDA, message); {
	case err != nil:
		d.warning = fmt.Sprintf("mp's own CUDA library does not run on this GPU, which makes steps slower: %v; run `make cuda`", err)
	case d.config.OwnCUDA == "":
		d.warning = "mp's own CUDA library libmpcuda.so is missing, which makes steps much slower; run `make cuda`"
	}
	if d.warning != "" {
		d.arithmetic += ", without mp's own CUDA library"
	}
	var cudnn, cublas C.int64_t
	C.mp_cuda_versions(&cudnn, &cublas)
	d.libraries = cudalibs.Versions{CuDNN: dotted(int64(cudnn)), CuBLAS: dotted(int64(cublas))}
	d.uuid, d.gpu = g.UUID, watchGPU(g.Place)
	return nil
}

// WarmUp computes a little on a GPU, so that its libraries are loaded, which can take many seconds from a slow disk, and a GPU that
// fails does so now. On a CPU it does nothing.
func (d *Device) WarmUp(ctx context.Context) error {
	if d.IsCPU() {
		return nil
	}
	err := d.Do(ctx, func(s *Scope) error {
		const side, channels = 16, 8
		for _, as := range []DType{Float32, BFloat16, Float16} {
			x := s.Zeros(as, 1, channels, side, side)
			w := s.Leaf(s.Zeros(as, channels, channels, 3, 3))
			y := s.Conv2d(x, w, torch.Tensor{}, ConvGeometry{Padding: 1})
			z := s.Linear(s.Reshape(y, channels, -1), s.Zeros(as, channels, side*side), torch.Tensor{})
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

// TF32 says whether a GPU may round the factors of float32's products to 10 bits, as TF32 does. It is so for the whole process.
// It returns the previous setting.
func (s *Scope) TF32(allow bool) (before bool) {
	before, s.device.tf32 = s.device.tf32, allow
	message := s.message()
	if s.err == nil && !s.device.IsCPU() {
		s.Fail(check(C.mp_tf32(C.int(truth(allow)), &message[0]), "allow TF32", message))
	}
	return before
}

// Arithmetic says, for people too, what decides how results are rounded: two devices for which it differs do not give the same
// bits. Of GPUs cuBLAS promises them for one architecture and number of multiprocessors.
func (d *Device) Arithmetic() string { return d.arithmetic }

// Libraries returns the versions of cuDNN and cuBLAS, such as "9.19.0", which affect rounding too; empty for a CPU.
func (d *Device) Libraries() cudalibs.Versions { return d.libraries }

// dotted formats a version of the form major*10000 + minor*100 + patch; empty for 0.
func dotted(v int64) string {
	if v == 0 {
		return ""
	}
	return fmt.Sprintf("%d.%d.%d", v/10000, v/100%100, v%100)
}

// UUID identifies a GPU in every process, whichever GPUs it sees; empty for a CPU.
func (d *Device) UUID() string { return d.uuid }

// Warning says what is wrong with the device although it works; empty: nothing.
func (d *Device) Warning() string { return d.warning }

// LoadCUDA loads libtorch_cuda.so from a folder, and our own CUDA library, whose path may be empty. It must come before the
// first tensor of the process.
func LoadCUDA(folder, own string) error {
	library, ours := C.CString(filepath.Join(folder, "libtorch_cuda.so")), C.CString(own)
	defer C.free(unsafe.Pointer(library))
	defer C.free(unsafe.Pointer(ours))
	var message [C.MP_ERR]C.char
	return check(C.mp_open_cuda(library, ours, &message[0]), "load CUDA", &message)
}

// within says whether a machine of n GPUs has that one.
func within(gpu, n int) error {
	switch {
	case gpu < n:
		return nil
	case n == 1:
		return fmt.Errorf("open GPU %d: this machine has one, GPU 0: %w", gpu, ErrNoDevice)
	}
	return fmt.Errorf("open GPU %d: this machine has %d, GPU 0 to %d: %w", gpu, n, n-1, ErrNoDevice)
}

// watchGPU finds a GPU by its place on the bus, since CUDA's numbers depend on environment variables. Figures are no reason to do
// without a GPU: it returns nil where the driver does not answer.
func watchGPU(place string) *nvml.Device {
	library, err := nvml.Open()
	if err != nil {
		return nil
	}
	device, err := library.At(place)
	if err != nil {
		return nil
	}
	return &device
}

// Use is how the GPU is used by all processes; false on a CPU, and where its driver does not say. Safe for concurrent use.
func (d *Device) Use() (nvml.Use, bool) {
	if d.gpu == nil {
		return nvml.Use{}, false
	}
	u, err := d.gpu.Use()
	return u, err == nil
}
