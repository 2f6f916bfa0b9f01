package doctor

import (
	"context"
	"time"

	"mp/ops"
)

// The status of a finding.
const (
	MarkOK      = "ok"
	MarkNote    = "note"    // works, but deserves attention
	MarkMissing = "missing" // something does not work until this is fixed
)

// Finding is one line of `mp doctor`.
type Finding struct {
	Group  string `json:"group"`
	Name   string `json:"name"`
	Mark   string `json:"mark"` // ok, note or missing
	Found  string `json:"found"`
	Advice string `json:"advice,omitempty"` // how to fix it

	// Only for stored data.
	Path    string `json:"path,omitempty"`
	Bytes   int64  `json:"bytes,omitempty"`
	Command string `json:"command,omitempty"` // frees the space
}

// Machine is the environment that the checks examine. Tests replace its fields.
type Machine struct {
	Root        string                       // parent of /proc, /dev and /sys
	Dir         string                       // the working directory
	Home        string                       // the user's home directory; empty if unknown
	ProgramDir  string                       // directory of the executable; empty if unknown
	TorchDir    string                       // value of LIBTORCH
	DataPath    string                       // value of --data; empty: search the default locations
	LookPath    func(string) (string, error) // exec.LookPath
	QueryDriver func() (ops.Driver, error)
	QueryGPU    func(busID string) (GPUState, error) // by PCI bus ID
	LoadCUDA    func() error                         // loads the CUDA libraries

	FailAfter time.Duration // value of --fail-after
}

// Examine runs all checks of the machine.
func (m Machine) Examine(ctx context.Context) []Finding {
	var all []Finding
	for _, group := range []struct {
		name  string
		check func() []Finding
	}{
		{"Machine", m.checkMachine},
		{"GPU", m.checkGPU},
		{"Libraries", m.checkLibraries},
		{"Build tools", m.checkTools},
		{"Data", func() []Finding { return m.checkData(ctx) }},
		{"Cluster timeouts", m.listTimeouts},
	} {
		for _, f := range group.check() {
			f.Group = group.name
			all = append(all, f)
		}
	}
	return all
}
