package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"mp/app/doctor/devicecheck"
	"mp/internal/exitcode"
	"mp/internal/fastpath"
	"mp/internal/fspath"
	"mp/internal/host"
	"mp/ops"
	"mp/run/job"
)

// PickDevice resolves a --device value. "auto" is GPU 0, or the CPU if the machine has no GPU. An
// unusable GPU is an error, because a silent fallback to the CPU would be many times slower.
func PickDevice(name string) (string, error) {
	if name != job.DeviceAuto {
		_, err := ParseDevice(name)
		return name, err
	}
	switch _, err := QueryDriver(); {
	case err == nil:
		return "0", nil
	case errors.Is(err, ops.ErrNoGPU):
		return job.DeviceCPU, nil
	default:
		return "", fmt.Errorf("%w%s", err, cpuHint)
	}
}

// cpuHint is appended to the error for an unusable GPU.
const cpuHint = "; or use the CPU with --device cpu"

// QueryDriver lists the GPUs that this process and its workers may use. It first sets CUDA's
// environment variables; see setCUDAEnv.
func QueryDriver() (ops.Driver, error) {
	if err := setCUDAEnv(); err != nil {
		return ops.Driver{}, err
	}
	return ops.QueryDriver()
}

// setCUDAEnv numbers GPUs as nvidia-smi does, unless the user has chosen an order. It makes cuBLAS deterministic, with
// the same workspace on all workers. Both libraries read the environment only once, at initialization.
func setCUDAEnv() error {
	order := cmp.Or(os.Getenv("CUDA_DEVICE_ORDER"), "PCI_BUS_ID")
	for name, value := range map[string]string{"CUDA_DEVICE_ORDER": order, "CUBLAS_WORKSPACE_CONFIG": ":4096:8"} {
		if err := os.Setenv(name, value); err != nil {
			return fmt.Errorf("set %s: %w", name, err)
		}
	}
	return nil
}

// SetNCCL sets NCCL's environment; call it before OpenDevice. Unless remote is true, NCCL is confined to loopback, whatever the user's variables are.
func SetNCCL(remote bool) error {
	env := ops.NCCLEnvironment(!remote)
	// With NVLS, NCCL 2.28 enqueues a memset on the default stream while it starts, and an abort unmaps that memory without
	// waiting (transport/nvls.cc). Training uses that stream, so an abort could crash the worker.
	env["NCCL_NVLS_ENABLE"] = cmp.Or(os.Getenv("NCCL_NVLS_ENABLE"), "0")

	for name, value := range env {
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

// Cores returns the number of cores that this process may use, which is the default number of
// intra-op threads.
func Cores() int { return host.Local.Cores() }

// OpenDevice opens a device by name: "cpu" or a GPU index. If threads is 0, it uses all available
// cores.
func OpenDevice(name string, threads int) (*ops.Device, error) {
	return OpenWorkerDevice(name, threads, newUnsupervisedJournal())
}

// newUnsupervisedJournal returns the journal of fast paths of a command that nothing restarts. A
// native call cannot be canceled, so one that is stuck ends the process with advice, as does a failed GPU.
func newUnsupervisedJournal() *fastpath.Journal {
	journal := fastpath.New()
	journal.OnStuck = func(p fastpath.Path, cause string) {
		advice := "check the GPU with nvidia-smi, or use --device cpu"
		if p == fastpath.Graphs {
			advice = "run the command again with --cuda-graphs=false"
		}
		fmt.Fprintf(os.Stderr, "mp: %s: %s\n", cause, advice)
		os.Exit(exitcode.Failed)
	}
	journal.OnDeviceFailure = func(cause error) {
		fmt.Fprintf(os.Stderr, "mp: %v\n", cause)
		os.Exit(exitcode.Failed)
	}
	return journal
}

// OpenWorkerDevice is OpenDevice with the journal of the fast paths that earlier processes gave up.
func OpenWorkerDevice(name string, threads int, journal *fastpath.Journal) (*ops.Device, error) {
	d, err := openDevice(name, threads, journal)
	if err != nil {
		return nil, err
	}
	if err := devicecheck.CheckKernels(context.Background(), d); err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

// OpenUncheckedDevice is OpenDevice without the check that disables wrong kernels, so that mp doctor can report them.
func OpenUncheckedDevice(name string, threads int) (*ops.Device, error) {
	return openDevice(name, threads, newUnsupervisedJournal())
}

func openDevice(name string, threads int, journal *fastpath.Journal) (*ops.Device, error) {
	c := ops.DeviceConfig{GPU: ops.CPU, Threads: cmp.Or(threads, Cores()), FastPaths: journal}
	for _, name := range []string{
		// These would replace float32 by fewer bits, or override --precision tf32.
		"TORCH_ALLOW_TF32_CUBLAS_OVERRIDE", "NVIDIA_TF32_OVERRIDE", "CUBLAS_EMULATE_SINGLE_PRECISION",
		"ONEDNN_DEFAULT_FPMATH_MODE", "DNNL_DEFAULT_FPMATH_MODE",
		// These select other kernels, so that workers of one type would round differently.
		"TORCH_CUDNN_USE_HEURISTIC_MODE_B", "TORCH_CUDNN_V8_API_DISABLED", "DISABLE_ADDMM_CUDA_LT", "CUBLASLT_WORKSPACE_SIZE",
	} {
		os.Unsetenv(name)
	}

	gpu, err := ParseDevice(name)
	if err != nil {
		return nil, err
	}
	if gpu != ops.CPU {
		c.GPU = gpu
		if err := setCUDAEnv(); err != nil {
			return nil, err
		}
		c.LibDir, c.CustomCUDALib = findCUDALibraries()
	}
	return ops.OpenDevice(c)
}

// ParseDevice returns the GPU index in name, or ops.CPU for "cpu".
func ParseDevice(name string) (int, error) {
	if name == job.DeviceCPU {
		return ops.CPU, nil
	}
	gpu, err := strconv.Atoi(name)
	if err != nil {
		return 0, fmt.Errorf("%w: --device %q: must be auto, cpu or a GPU index", job.ErrConfig, name)
	}
	return gpu, nil
}

// LoadCUDA loads the libraries that a GPU needs.
func LoadCUDA() error { return ops.LoadCUDA(findCUDALibraries()) }

// findCUDALibraries returns the directory of libtorch_cuda.so and the path of libmpcuda.so, mp's kernel library, which
// is empty if that was not built.
func findCUDALibraries() (folder, kernelLibrary string) {
	kernelLibrary = filepath.Join(filepath.Dir(loadedLibraryPath("libmpops.so")), "libmpcuda.so")
	if !fspath.Exists(kernelLibrary) {
		kernelLibrary = ""
	}
	return filepath.Dir(loadedLibraryPath("libtorch_cpu.so")), kernelLibrary
}

// loadedLibraryPath returns the path of a shared library that is mapped into this process, or its
// bare name if it is not found.
func loadedLibraryPath(library string) string {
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
