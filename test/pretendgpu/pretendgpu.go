// Package pretendgpu runs mp on GPUs that are not there, for tests. `make gpu-pretend` builds them: the real libtorch_cuda.so over a driver and a
// CUDA runtime of our own (csrc/), and mp's CUDA kernels compiled for the processor.
//
// run.sh runs a program on them by hand.
//
// They show what goes wrong between host and device: memory that the host touches, streams that do not wait for each other, the wrong GPU, threads
// that miss a barrier, libraries that do not load; and what a step copies and waits for. They show neither speed nor what cuBLAS, cuDNN and compiled
// device code compute: the processor computes libtorch's operations.
//
// CUDA graphs keep CUDA's rules: a capture does nothing and changes nothing, whoever waits for the GPU meanwhile gets an error and spoils it, and a
// launch reads what is in memory then. One stream at a time can be captured. csrc/nccl.cc is an NCCL between processes that enforces NVIDIA's rules.
//
// A program gets them by its environment, which Environ makes. These variables describe the machine:
//
//	PRETEND_GPUS=2           how many GPUs it has (1)
//	PRETEND_MEMORY=0.5       GiB of memory of each (141)
//	PRETEND_FREE=1000000     bytes of it that are free, whatever is allocated
//	PRETEND_CAPABILITY=75    their compute capability: 75, 80, 89, 90, ... (90)
//	PRETEND_DRIVER=12080     the version of CUDA that the driver runs (13000)
//	PRETEND_SICK=1           whoever waits for a GPU hears of an unknown error
//	PRETEND_NO_WAIT=1        streams do not wait for events, so that results must change: this shows that a test can fail
//	PRETEND_NCCL=hang        a fault of NCCL on GPU 1: its version is too "old"; initialisation is "slow" and never completes, or it may "refuse"; sums
//	                         are "wrong"; or, in one collective, an "error", a "hang", or a "kill" of the process (once, and only with PRETEND_LOG)
//	PRETEND_NCCL_AT=30       the number of that collective in its communicator (12)
//	PRETEND_NO_GRAPHS=1      no stream can be captured
//	PRETEND_WRONG_GRAPHS=1   a graph leaves out the last piece of its work
//	PRETEND_IDLE=1           kernels do nothing and results are 0: what is left is the host's part of a step, with the names of all kernels
//	PRETEND_CUDNN=92000      the version that cuDNN reports (91900)
//	PRETEND_LOG=FILE         every copy, wait, launch and allocation is written there; ReadLog reads it
//	PRETEND_LOG_WAITS=1      only waits are: writing takes time
//
// It must never be imported outside tests. Start reading at Environ, and at csrc/runtime.h for the runtime.
package pretendgpu

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/internal/glob"
)

// Environ returns the environment of a process that sees a machine with pretend GPUs, with settings such as PRETEND_GPUS=2. Folder is where
// `make gpu-pretend` built them; the test is skipped where it did not.
func Environ(t testing.TB, folder string, settings ...string) []string {
	t.Helper()
	folder, err := filepath.Abs(folder)
	if err != nil {
		t.Fatal(err)
	}
	libraries, err := glob.In(folder, "driver/*.so.*")
	if err != nil || len(libraries) == 0 {
		t.Skipf("no pretend GPU in %s: run `make gpu-pretend`", folder)
	}
	return append(append(os.Environ(),
		// libtorch knows where CUDA's real libraries lie, and would take those.
		"LD_PRELOAD="+strings.Join(libraries, ":"),
		fmt.Sprintf("LD_LIBRARY_PATH=%s:%s", filepath.Join(folder, "lib"), os.Getenv("LD_LIBRARY_PATH")),
	), settings...)
}
