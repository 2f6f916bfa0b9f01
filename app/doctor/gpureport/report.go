package gpureport

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"mp/internal/badinput"
	"mp/internal/bounded"
	"mp/internal/outputs"
	"mp/internal/perm"
)

// report is the content of Options.Out.
type report struct {
	options    Options
	started    time.Time
	checks     []check
	slots      int      // from countSlots; 0 before the checks
	machine    string   // from describeMachine
	setUpError error    // why no check could run; may be nil
	results    []Result // of checks; zero until one has finished
}

func (r report) listFinished() []Result {
	return slices.DeleteFunc(slices.Clone(r.results), func(result Result) bool { return result.Verdict == "" })
}

// String returns a line for the terminal and the report.
func (r Result) String() string {
	return fmt.Sprintf("%-7s  %-22s  %3.0f s  %s", r.Verdict, r.title(), r.Seconds, r.Finding)
}

// reportStart identifies a report's file.
const reportStart = "GPU report of mp "

// write replaces the report. A stream receives only the last one.
func (r report) write(isLast bool) error {
	if !isLast && outputs.IsStream(r.options.Out) {
		return nil
	}
	var b strings.Builder
	fmt.Fprintf(&b, reportStart+"%s, %s\n", r.options.Version, r.started.UTC().Format("2006-01-02 15:04 MST"))
	fmt.Fprintf(&b, "%d of %d checks have run in %.0f s, in at most %d processes at once, with --device %s --quick=%t\n\n",
		len(r.listFinished()), len(r.checks), time.Since(r.started).Seconds(), r.slots, r.options.Device, r.options.Quick)
	if r.setUpError != nil {
		fmt.Fprintln(&b, Result{Name: "setup", Verdict: Failed, Finding: r.setUpError.Error()})
	}
	for i, result := range r.results {
		if result.Verdict == "" {
			fmt.Fprintf(&b, "%-7s  %s\n", "pending", r.checks[i].title())
			continue
		}
		fmt.Fprintln(&b, result)
	}

	fmt.Fprintf(&b, "\n== machine\n%s", r.machine)
	for _, result := range r.listFinished() {
		fmt.Fprintf(&b, "\n== %s\n%s", result.title(), result.log)
	}

	if err := outputs.Write(r.options.Out, []byte(b.String()), perm.File); err != nil {
		return badinput.New(fmt.Sprintf("write the report: %v; choose another --out", err))
	}
	return nil
}

// describeMachine returns the hardware, the libraries and the variables that affect them. A failure is part of the text.
func (s *session) describeMachine(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	prefixes := []string{"CUDA_", "CUBLAS_", "CUDNN_", "NCCL_", "NVIDIA_TF32", "PYTORCH_", "TORCH_"}
	for _, variable := range slices.Sorted(slices.Values(s.Environ)) {
		if slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(variable, prefix) }) {
			fmt.Fprintln(&s.log, variable)
		}
	}

	_ = s.runMP(ctx, nil, "doctor")
	if program, err := exec.LookPath("nvidia-smi"); err == nil {
		_, _ = s.runProgram(ctx, program)
		_, _ = s.runProgram(ctx, program, "topo", "-m")
	}
	return s.log.String()
}

// readEarlierReport returns the content of path, so that a mistyped option does not cost it. It returns nil if there is none.
func readEarlierReport(path string) []byte {
	const maxBytes = 64 << 20
	if outputs.IsStream(path) {
		return nil
	}
	text, _ := bounded.ReadFile(path, maxBytes)
	return text
}
