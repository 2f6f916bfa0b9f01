package cli

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"mp/internal/limits"
	"mp/job"
	"mp/ops"
)

// PickDevice turns the word of a job's option into a device: auto is GPU 0 where the machine has one, and an error where it
// cannot be used, since the CPU would take many times as long.
func PickDevice(word string) (string, error) {
	if word != job.DeviceAuto {
		_, err := ParseDevice(word)
		return word, err
	}
	switch _, err := AskDriver(); {
	case err == nil:
		return "0", nil
	case errors.Is(err, ops.ErrNoGPU):
		return job.DeviceCPU, nil
	default:
		return "", fmt.Errorf("%w%s", err, orCPU)
	}
}

// orCPU is the other thing to do where a GPU cannot be used.
const orCPU = "; or use the CPU with --device cpu"

// AskDriver lists the GPUs that this process and its workers may use.
func AskDriver() (ops.Driver, error) {
	if err := setCUDA(); err != nil {
		return ops.Driver{}, err
	}
	return ops.AskDriver()
}

// setCUDA sets CUDA and cuBLAS up unless the user says otherwise: GPUs count as in nvidia-smi, and matrix products of two runs are
// the same bits. Both read the environment once, when they start.
func setCUDA() error {
	for name, value := range map[string]string{"CUDA_DEVICE_ORDER": "PCI_BUS_ID", "CUBLAS_WORKSPACE_CONFIG": ":4096:8"} {
		if _, given := os.LookupEnv(name); given {
			continue
		}
		if err := os.Setenv(name, value); err != nil {
			return fmt.Errorf("set %s: %w", name, err)
		}
	}
	return nil
}

// SetNCCL sets NCCL's environment; call it before OpenDevice. Unless remote is true, NCCL is confined to loopback, whatever the user's variables are.
func SetNCCL(remote bool) error {
	for name, value := range ops.NCCLEnvironment(!remote) {
		err := os.Unsetenv(name)
		if value != "" {
			err = os.Setenv(name, value)
		}
		if err != nil {
			return fmt.Errorf("set %s: %w", name, err)
		}
	}
	return nil
}

// Cores is the number of intra-op threads where none is asked for: as many as this process may use, whatever else the machine has.
func Cores() int { return limits.Here.Cores() }

// OpenDevice opens the device named by a job: "cpu" or the number of a GPU.
func OpenDevice(word string, threads int) (*ops.Device, error) {
	c := ops.DeviceConfig{GPU: ops.CPU, Threads: cmp.Or(threads, Cores())}
	gpu, err := ParseDevice(word)
	if err != nil {
		return nil, err
	}
	if gpu != ops.CPU {
		c.GPU = gpu
		if err := setCUDA(); err != nil {
			return nil, err
		}
		c.LibDir, c.OwnCUDA = cudaLibraries()
	}
	return ops.OpenDevice(c)
}

// ParseDevice reads the word for a device: the number of a GPU, or ops.CPU.
func ParseDevice(word string) (int, error) {
	if word == job.DeviceCPU {
		return ops.CPU, nil
	}
	gpu, err := strconv.Atoi(word)
	if err != nil {
		return 0, fmt.Errorf("%w: --device %q: must be auto, cpu or a GPU index", job.ErrConfig, word)
	}
	return gpu, nil
}

// LoadCUDA loads the libraries that a GPU needs.
func LoadCUDA() error { return ops.LoadCUDA(cudaLibraries()) }

// cudaLibraries are the folder of libtorch_cuda.so, and the path of our own CUDA library; empty where it was not built.
func cudaLibraries() (folder, own string) {
	own = filepath.Join(filepath.Dir(loaded("libmpops.so")), "libmpcuda.so")
	if !Exists(own) {
		own = ""
	}
	return filepath.Dir(loaded("libtorch_cpu.so")), own
}

// loaded returns the path of a shared library of this process, or its bare name where the system does not tell.
func loaded(library string) string {
	f, err := os.Open("/proc/self/maps")
	if err != nil {
		return library
	}
	defer f.Close()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		if i := strings.IndexByte(lines.Text(), '/'); i >= 0 && filepath.Base(lines.Text()[i:]) == library {
			return lines.Text()[i:]
		}
	}
	return library
}

func Exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
