package cli

import (
	"os"
	"testing"

	"mp/ops"
)

// Workers of one device type must round alike, whatever their shells have set.
func TestVariablesThatSelectKernelsAreOverridden(t *testing.T) {
	t.Setenv("CUDA_DEVICE_ORDER", "FASTEST_FIRST")
	t.Setenv("CUBLAS_WORKSPACE_CONFIG", ":16:8")
	t.Setenv("DISABLE_ADDMM_CUDA_LT", "1")
	if err := setCUDAEnv(); err != nil {
		t.Fatal(err)
	}
	d, err := OpenUncheckedDevice("cpu", 1)
	if err != nil {
		t.Fatal(err)
	}
	d.Close()

	for name, want := range map[string]string{"CUDA_DEVICE_ORDER": "FASTEST_FIRST", "CUBLAS_WORKSPACE_CONFIG": ":4096:8", "DISABLE_ADDMM_CUDA_LT": ""} {
		if got := os.Getenv(name); got != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
}

func TestNVLSIsOffUnlessTheUserSetsIt(t *testing.T) {
	for name := range ops.NCCLEnvironment(false) {
		t.Setenv(name, "") // restores what SetNCCL changes
	}
	for user, want := range map[string]string{"": "0", "1": "1"} {
		t.Run("NCCL_NVLS_ENABLE="+user, func(t *testing.T) {
			t.Setenv("NCCL_NVLS_ENABLE", user)
			if err := SetNCCL(true); err != nil {
				t.Fatal(err)
			}
			if got := os.Getenv("NCCL_NVLS_ENABLE"); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}
