package doctor

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"mp/internal/host"
	"mp/internal/quantity"
	"mp/ops"
	"mp/ops/nvml"
)

// lowGPUMemory is the free GPU memory in bytes below which `mp doctor` advises the user.
const lowGPUMemory = 2 << 30

// checkGPU checks the NVIDIA GPUs, their driver and the CUDA libraries.
func (m Machine) checkGPU() []Finding {
	driver, err := m.QueryDriver()
	deviceErr, isDeviceErr := errors.AsType[*ops.DeviceError](err)
	switch {
	case errors.Is(err, ops.ErrNoGPU) && isDeviceErr:
		f := Finding{Name: "NVIDIA", Mark: MarkOK, Found: "none; mp runs on the CPU: " + deviceErr.Text, Advice: deviceErr.Advice}
		if f.Advice != "" {
			f.Mark = MarkNote
		}
		if kernels, buildFailed := m.checkKernels(); buildFailed {
			kernels.Mark = MarkNote
			kernels.Advice = "only GPUs need this library; " + kernels.Advice
			return []Finding{f, kernels}
		}
		return []Finding{f}
	case isDeviceErr:
		return []Finding{{Name: "driver", Mark: MarkMissing, Found: deviceErr.Text, Advice: deviceErr.Advice + "; or train with --device cpu"}}
	case err != nil:
		return []Finding{{Name: "driver", Mark: MarkMissing, Found: err.Error(), Advice: "train with --device cpu"}}
	}

	var names []string
	for _, g := range driver.GPUs {
		names = append(names, g.Name)
	}
	slices.Sort(names)
	kernels, _ := m.checkKernels()
	return append([]Finding{
		{Name: "NVIDIA", Mark: MarkOK, Found: fmt.Sprintf("%d: %s", len(names), strings.Join(slices.Compact(names), ", "))},
		{Name: "driver", Mark: MarkOK, Found: "supports CUDA " + driver.CUDA},
		m.checkLoadable(m.findLibrary("libtorch_cuda.so", "run `make GPU=1`; "+downloadAdvice)),
		kernels,
	}, m.describeGPUs(driver.GPUs)...)
}

// checkKernels looks for mp's CUDA library. If its build failed, pip installed the compiler's output
// in its place (python/backend.py).
func (m Machine) checkKernels() (f Finding, buildFailed bool) {
	if loaded := m.loadedPath("libmpops.so"); loaded != "" {
		if log := filepath.Join(filepath.Dir(loaded), "libmpcuda.log"); isRegular(log) {
			return Finding{Name: "libmpcuda.so", Mark: MarkMissing, Found: "the CUDA build failed when mp was installed",
				Advice: "fix the error in " + log + " and reinstall mp, or install a released wheel"}, true
		}
	}
	return m.findLibrary("libmpcuda.so", "run `make cuda`, or reinstall the wheel"), false
}

// checkLoadable returns f, the finding for libtorch_cuda.so, marked as missing if the library was
// found but fails to load. Loading also tests its dependencies, which contain most of CUDA.
func (m Machine) checkLoadable(f Finding) Finding {
	if f.Mark != MarkOK {
		return f
	}
	err := m.LoadCUDA()
	if err == nil {
		return f
	}

	text := err.Error()
	advice := "run `make GPU=1`, or select a torch " + host.TorchVersion + " for CUDA 12 or 13 with LIBTORCH=DIR; " + downloadAdvice
	if deviceErr, ok := errors.AsType[*ops.DeviceError](err); ok {
		text = deviceErr.Text
		advice = deviceErr.Advice
	}
	f.Mark = MarkMissing
	f.Found += " does not load: " + text
	f.Advice = advice
	return f
}

// minComputeCapability is 7.5, the oldest generation that libtorch and mp's kernels are compiled for.
const minComputeCapability = 75

// describeGPUs reports the memory use, utilization and compute mode of each GPU.
func (m Machine) describeGPUs(gpus []ops.GPU) []Finding {
	var all []Finding
	for i, g := range gpus {
		f := Finding{Name: fmt.Sprintf("GPU %d", i), Mark: MarkOK}
		about := fmt.Sprintf("%s, compute capability %d.%d", g.Name, g.Major, g.Minor)
		if 10*g.Major+g.Minor < minComputeCapability {
			f.Mark = MarkMissing
			f.Found = about
			f.Advice = "mp needs compute capability 7.5 or later: use another GPU, or --cpu"
			all = append(all, f)
			continue
		}

		s, err := m.QueryGPU(g.BusID)
		if err != nil {
			f.Mark = MarkNote
			f.Found = fmt.Sprintf("%s, %s; utilization unknown: %v", about, formatGiB(uint64(g.Memory)), err)
			f.Advice = "install all of the driver's libraries: mp needs libnvidia-ml.so.1 to show GPU utilization"
			all = append(all, f)
			continue
		}

		f.Found = fmt.Sprintf("%s, %s of %s used", about, formatGiB(uint64(s.usage.Used)), formatGiB(uint64(s.usage.Total)))
		if s.usage.Busy >= 0 {
			f.Found += fmt.Sprintf(", utilization %.0f %%", 100*s.usage.Busy)
		}
		if n := s.info.Processes; n > 0 {
			f.Found += ", " + quantity.Count(n, "process", "processes")
		}

		switch free := s.usage.Total - s.usage.Used; {
		case s.info.Mode == nvml.Prohibited:
			f.Mark = MarkMissing
			f.Advice = fmt.Sprintf("its compute mode is Prohibited: as root, run `nvidia-smi -i %s -c DEFAULT`", g.BusID)
		case s.info.Mode == nvml.Exclusive && s.info.Processes > 0:
			f.Mark = MarkNote
			f.Advice = "a process uses it exclusively: nvidia-smi shows which; wait for it, or use another --gpu"
		case free < lowGPUMemory:
			f.Mark = MarkNote
			f.Advice = "other processes use nearly all of its memory: nvidia-smi shows which; wait, use another --gpu, or lower --batch-size"
		}
		all = append(all, f)
	}
	return all
}

// GPUState is a GPU's state as reported by NVML.
type GPUState struct {
	info  nvml.Info
	usage nvml.Usage
}

// QueryGPUState queries NVML for the GPU with a PCI bus ID.
func QueryGPUState(busID string) (GPUState, error) {
	library, err := nvml.Open()
	if err != nil {
		return GPUState{}, err
	}
	device, err := library.DeviceByBusID(busID)
	if err != nil {
		return GPUState{}, err
	}
	var s GPUState
	if s.info, err = device.Info(); err != nil {
		return GPUState{}, err
	}
	s.usage, err = device.Usage()
	return s, err
}

// SharableMemory returns the bytes of a GPU that new processes can divide, which is 0 if it admits only one.
func SharableMemory(g ops.GPU) uint64 {
	s, err := QueryGPUState(g.BusID)
	switch {
	case err != nil: // without NVML, the GPU counts as idle
		return uint64(g.Memory)
	case s.info.Mode == nvml.Exclusive:
		return 0
	}
	return uint64(s.usage.Total - s.usage.Used)
}
