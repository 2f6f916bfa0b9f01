package worker

import (
	"errors"
	"strings"
	"testing"

	"mp/ops"
	"mp/run/job"
)

func TestInjectedFaultsMatchLibtorchErrors(t *testing.T) {
	d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	for text, want := range map[string]string{"memory@3": "can't allocate memory", "exception@3": "matmul [2 3] x [2 3]", "device@3": "illegal memory access"} {
		f, err := ParseFault(text)
		if err != nil {
			t.Fatal(err)
		}
		if err := f.trigger(d, 2); err != nil {
			t.Errorf("%s after 2 updates: got %v, want nil", text, err)
		}
		err = f.trigger(d, 3)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
		if got := errors.Is(err, ops.ErrOutOfMemory); got != (f.Kind == FaultMemory) {
			t.Errorf("%s: got %v, for which ErrOutOfMemory is %t", text, err, got)
		}
	}
	var none *Fault
	if err := none.trigger(d, 100); err != nil {
		t.Errorf("nil fault: got %v, want nil", err)
	}
}

func TestParseFaultRejectsInvalidInput(t *testing.T) {
	if f, err := ParseFault(""); f != nil || err != nil {
		t.Errorf("empty string: got %v, %v; want nil, nil", f, err)
	}
	for _, text := range []string{"memory", "memory@", "memory@-1", "lightning@3", "@3"} {
		if _, err := ParseFault(text); !errors.Is(err, job.ErrConfig) {
			t.Errorf("%s: got %v, want ErrConfig", text, err)
		}
	}
}
