// Package pretendgpu runs mp on simulated GPUs, for tests. `make gpu-pretend` builds the simulator:
// the real libtorch_cuda.so on top of a fake driver and CUDA runtime (csrc/), and mp's CUDA kernels
// compiled for the CPU. run.sh runs any program on it.
//
// The simulator detects errors between host and device: host access to device memory, missing stream
// synchronization, use of the wrong GPU, threads that miss a barrier, and libraries that fail to load.
// It also logs the copies and waits of a step. It cannot show speed, or the results of cuBLAS, cuDNN
// and compiled device code, because the CPU computes libtorch's operations.
//
// A happens-before check (csrc/races.h) reports accesses of two streams that no event orders, whatever the schedule.
//
// CUDA graphs follow CUDA's rules. Capture executes nothing, synchronizing during a capture fails and
// invalidates it, and a launch reads the memory's contents at that time. Only one stream can be
// captured at a time. csrc/nccl.cc is an inter-process NCCL that enforces NVIDIA's rules. Ranks
// share a GPU only with different values of NCCL_HOSTID; the faults of GPU 1 are then those of rank 1.
//
// A process selects the simulator through the environment that Environ returns. These variables
// configure it, with defaults in parentheses:
//
//	PRETEND_GPUS=2           number of GPUs (1)
//	PRETEND_MODEL=A100       the GPU's name after "Pretend" (H200)
//	PRETEND_MEMORY=0.5       GiB of memory per GPU (141)
//	PRETEND_SMS=108          number of multiprocessors (132)
//	PRETEND_SPEED=0.5        divides the time of a kernel (1)
//	PRETEND_KERNEL_TIME=1e-3 seconds that a GPU takes for each kernel (1e-5)
//	PRETEND_LAUNCH_TIME=1e-3 seconds that the host takes to launch a kernel or a graph (1e-5)
//	PRETEND_REAL_TIME=1      the host sleeps for the simulated time that it waits for a GPU
//	PRETEND_FREE=1000000     bytes reported as free, regardless of allocations
//	PRETEND_CAPABILITY=75    compute capability: 75, 80, 89, 90, ... (90)
//	PRETEND_DRIVER=12080     the CUDA version that the driver supports (13000)
//	PRETEND_RUNTIME=12080    the CUDA version that libtorch's runtime reports (13000)
//	PRETEND_TOOLKIT=12080    the CUDA version that mp's kernels count as compiled with (13000)
//	PRETEND_SICK=1           the first synchronization returns an unknown error, which is persistent
//	PRETEND_ERROR=ecc        a persistent error, "ecc", "unknown" or an illegal "address". The host sees it when it next waits or polls
//	PRETEND_ERROR_GPU=1      the GPU that has it (0)
//	PRETEND_ERROR_AFTER=x    it follows a line of PRETEND_LOG that starts with x, such as "graph" or "collective", even without a log
//	PRETEND_ERROR_AT=30      the number of that line among those of the process (1)
//	PRETEND_ERROR_ONCE=FILE  only the process that creates this file has the error
//	PRETEND_RACES=FILE       data races are appended there; without it, the first ends the process. Environ sets it
//	PRETEND_NO_WAIT=stream   removes waits, to show that a test can fail: those of a "stream" for an event, those of the "host", or
//	                         each "poll" of an event. A C function may follow, as in "stream mp_stage_take"
//	PRETEND_NO_WAIT_FROM=9   the number of the first such wait that is removed (1)
//	PRETEND_NCCL=hang        a fault of NCCL: its version is too "old"; on GPU 1, initialisation is "slow" and never completes, or it may "refuse"; sums
//	                         are "wrong"; or, in one collective, an "error", a "hang", or a "kill" of the process (once, and only with PRETEND_LOG)
//	                         or a "crash" every time, or an error after which the abort is "stuck"
//	PRETEND_NCCL_AT=30       the number of that collective in its communicator (12)
//	PRETEND_NCCL_LATER=1     that number grows by this much with each communicator of a process (0)
//	PRETEND_NCCL_BYTES=64    count only collectives of this size
//	PRETEND_NCCL_MEMORY=1e8  bytes that a communicator allocates on its GPU at first (8 MiB)
//	PRETEND_NCCL_BUFFERS=1e8 and at its first collective (24 MiB)
//	PRETEND_NCCL_START=45    seconds that its initialisation takes (0)
//	PRETEND_NO_GRAPHS=1      no stream can be captured
//	PRETEND_WRONG_GRAPHS=1   a graph skips its last operation
//	PRETEND_CAPTURE_CRASH=1  every capture kills the process
//	PRETEND_CAPTURE_HANG=1   every capture blocks forever
//	PRETEND_HUNG_KERNEL=x    the launch of mp's kernels whose names contain x blocks forever
//	PRETEND_WRONG_KERNEL=x   mp's kernels whose names contain x are not run
//	PRETEND_WRONG_OPERATION=x a fault of libtorch's kernels (csrc/faults.h): an average "pool" with padding shifts its channels-last gradient, or "pool-any" in every
//	                         layout; a convolution has one wrong "channel", one "nan", a "gradient" that is 10 % too large, a "drift" of 0.1 %,
//	                         or an "unsteady" error of one rounding of float16, which differs between processes
//	PRETEND_ROUNDING=1       operations round differently from the CPU's, and TF32 truncates operands
//	PRETEND_WORKSPACE=1e6    bytes that a convolution allocates; where that fails, it rounds differently from then on
//	PRETEND_IDLE=1           kernels are logged but not run, and results are 0, which leaves the host's part of a step
//	PRETEND_CUDNN=92000      the version that cuDNN reports (91900)
//	PRETEND_LIBTORCH=2.12.0  the version that libtorch reports
//	PRETEND_LOG=FILE         every copy, wait, launch and allocation is written there; ReadLog reads it
//	PRETEND_LOG_WAITS=1      log only waits, because logging takes time
//	PRETEND_LOG_BYTES=1      also log the bytes that each operation reads and writes (csrc/traffic.h), and the blocks of mp's kernels
//
// MODEL, MEMORY, CAPABILITY, SMS, SPEED and WRONG_OPERATION take a list for unequal GPUs, such as PRETEND_MEMORY=141,80; its last item repeats.
// SPEED or either time starts the simulated clock (csrc/clock.cc), which CUDA events read. Without it every interval is 1 ms.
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
	"mp/test/testenv"
)

func isRealGPU() bool { return os.Getenv("MPTEST_GPU") == "real" }

// Environ returns the environment for a process on simulated GPUs, with settings such as
// PRETEND_GPUS=2. folder is the output directory of `make gpu-pretend`. The test is skipped if the
// simulator has not been built, and fails if such a process has a data race.
//
// With MPTEST_GPU=real, the process uses the machine's GPU instead, and the test is skipped if a setting is one of the simulator's.
func Environ(t testing.TB, folder string, settings ...string) []string {
	t.Helper()
	if isRealGPU() {
		for _, setting := range settings {
			if strings.HasPrefix(setting, "PRETEND_") || strings.HasPrefix(setting, "LD_PRELOAD=") {
				t.Skip("needs the simulated GPU for", setting)
			}
		}
		return append(os.Environ(), settings...)
	}

	folder, err := filepath.Abs(folder)
	if err != nil {
		t.Fatal(err)
	}
	libraries, err := glob.In(folder, "driver/*.so.*")
	testenv.Require(t, err == nil && len(libraries) > 0, "the simulated GPU: run make gpu-pretend")

	// A file, because a job survives a worker that exits.
	races := filepath.Join(t.TempDir(), "races")
	t.Cleanup(func() {
		if text, err := os.ReadFile(races); err == nil {
			t.Errorf("%s", text)
		}
	})
	return append(append(os.Environ(),
		"PRETEND_RACES="+races,
		// Otherwise libtorch would load the real CUDA libraries.
		"LD_PRELOAD="+strings.Join(libraries, ":"),
		fmt.Sprintf("LD_LIBRARY_PATH=%s:%s", filepath.Join(folder, "lib"), os.Getenv("LD_LIBRARY_PATH")),
	), settings...)
}
