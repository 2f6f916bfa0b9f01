// Package gpureport runs the checks of `mp doctor gpu`, and writes their report.
//
// Every check runs mp in child processes, so that a crash or a hang of the GPU ends only that check.
// The package must never open a device itself. Start reading at listChecks; schedule.go runs them concurrently.
package gpureport

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"mp/internal/badinput"
	"mp/internal/outputs"
	"mp/internal/perm"
	"mp/internal/quantity"
	"mp/ops"
	"mp/run/job"
)

// ErrFailed is wrapped by Run's error if a check fails.
var ErrFailed = errors.New("failed checks")

// Options configures Run.
type Options struct {
	Program string   // path of mp
	Version string   // of mp
	Environ []string // inherited by child processes, except for MP_* variables
	Device  string   // as the user wrote it
	Only    []string // checks to run, as NAME or NAME/PART; empty: all
	Quick   bool     // train, attack and time tiny networks
	Out     string   // path of the report

	// FindDevices resolves Device. A faulty driver may block it.
	FindDevices func() (Devices, error)
	FindPython  func() (string, error) // returns the path of an interpreter
	// RunPython runs a module of mp_trainer. Paths among args must be absolute.
	RunPython func(ctx context.Context, packages []string, module string, args ...string) error
	OnStart   func(name string) // called when a check starts
	OnResult  func(Result)      // and when it ends; the calls of both never overlap
}

// Devices are the CPU, or one or two GPUs of the same model.
type Devices struct {
	Names     []string // "cpu" or a GPU's index; with two, the second worker gets the second
	Processor job.Processor
	Memory    uint64 // bytes of each GPU that the checks may divide
}

// The verdicts of a check.
const (
	Passed  = "ok"
	Skipped = "skipped"
	Failed  = "FAILED"
)

// Result is the outcome of a check.
type Result struct {
	Name    string  `json:"name"`
	Part    string  `json:"part,omitempty"` // of a check that has several results
	Verdict string  `json:"verdict"`
	Finding string  `json:"finding"` // what was found, or why the check was skipped or has failed
	Seconds float64 `json:"seconds"`

	log string // the output of its processes
}

func (r Result) title() string { return path.Join(r.Name, r.Part) }

// check is a row of the report.
type check struct {
	name, part string
	processes  int           // that compute at the same time; 0: it measures time, and runs alone
	limit      time.Duration // several times what a T4 should need
	run        func(*session, context.Context) (finding string, err error)
}

func (c check) title() string { return path.Join(c.name, c.part) }

// inParts returns a check for each part, which its function finds in session.part.
func (c check) inParts(parts ...string) (all []check) {
	for _, c.part = range parts {
		all = append(all, c)
	}
	return all
}

// listChecks returns the checks in the order in which they start, the long ones first.
func listChecks(w workload) []check {
	var computeParts []string
	for i := range w.computeParts {
		computeParts = append(computeParts, strconv.Itoa(i))
	}
	return slices.Concat(
		check{name: "compute", processes: 1, limit: 10 * time.Minute, run: (*session).checkCompute}.inParts(computeParts...),
		[]check{
			{name: "graphs", processes: 1, limit: 5 * time.Minute, run: (*session).checkGraphs},
			{name: "ahead", processes: clusterWorkers, limit: 8*time.Minute + ops.NCCLInitTimeout, run: (*session).checkAhead},
			{name: "narrow", processes: clusterWorkers, limit: 8*time.Minute + ops.NCCLInitTimeout, run: (*session).checkNarrow},
			{name: "kill", processes: clusterWorkers, limit: 5 * time.Minute, run: (*session).checkKill},
			{name: "nccl", processes: clusterWorkers, limit: 5*time.Minute + ops.NCCLInitTimeout, run: (*session).checkNCCL},
		},
		check{name: "attacks", processes: 1, limit: 5 * time.Minute, run: (*session).checkAttack}.inParts(w.attacks...),
		check{name: "families", processes: 1, limit: 8 * time.Minute, run: (*session).checkFamily}.inParts(w.families...),
		[]check{
			{name: "verify", processes: 1, limit: 5 * time.Minute, run: (*session).checkVerify},
			{name: "exported", processes: 1, limit: 5 * time.Minute, run: (*session).checkExported},
			{name: "speed", limit: 3 * time.Minute, run: (*session).checkSpeed},
			{name: "pgd", limit: 3 * time.Minute, run: (*session).checkPGDSpeed},
		},
	)
}

// CheckNames returns the names of the checks.
func CheckNames() []string {
	var names []string
	for _, c := range listChecks(newWorkload(false)) {
		names = append(names, c.name)
	}
	return slices.Compact(names)
}

// selectChecks returns the checks that only names, or all if it is empty.
func selectChecks(all []check, only []string) ([]check, error) {
	choices := CheckNames()
	for _, c := range all {
		if c.part != "" {
			choices = append(choices, c.title())
		}
	}
	for _, text := range only {
		if !slices.Contains(choices, text) {
			return nil, badinput.New(fmt.Sprintf("--only %q: choose from %s", text, strings.Join(choices, ", ")))
		}
	}
	return slices.DeleteFunc(all, func(c check) bool {
		return len(only) > 0 && !slices.Contains(only, c.name) && !slices.Contains(only, c.title())
	}), nil
}

// skipReason is the error of a check that does not apply to this machine.
type skipReason string

func (s skipReason) Error() string { return string(s) }

// suite is what the checks of one call to Run share.
type suite struct {
	Options
	workload workload
	devices  Devices
	root     string // a temporary directory

	reference sharedResult[training] // see trainReference
	pyTorch   sharedResult[pyTorch]  // see findPyTorch
}

// session is the state of one check.
type session struct {
	*suite
	check
	dir     string   // in root
	environ []string // added to Options.Environ by runProgram
	log     bytes.Buffer
}

// sharedResult is computed by the first check that needs it. The others wait, and also share its error.
type sharedResult[T any] struct {
	once  sync.Once
	value T
	err   error
}

func (r *sharedResult[T]) get(compute func() (T, error)) (T, error) {
	r.once.Do(func() { r.value, r.err = compute() })
	return r.value, r.err
}

// Run runs the checks. It writes the report first and after each, so that a crash leaves one too.
func Run(ctx context.Context, o Options) ([]Result, error) {
	s := &suite{Options: o, workload: newWorkload(o.Quick)}
	checks, err := selectChecks(listChecks(s.workload), o.Only)
	if err != nil {
		return nil, err
	}
	if err := outputs.Check(ctx, "--out", o.Out, outputs.Text("a GPU report", reportStart)); err != nil {
		return nil, err
	}

	earlier := readEarlierReport(o.Out)
	r := report{options: o, checks: checks, results: make([]Result, len(checks)), started: time.Now()}
	if err := r.write(false); err != nil { // before the checks, so that a bad path wastes no time
		return nil, err
	}

	defer func() { _ = os.RemoveAll(s.root) }() // a no-op until setUp has created it
	r.machine = (&session{suite: s}).describeMachine(ctx)
	if err := r.write(false); err != nil {
		return nil, err
	}

	if err := s.setUp(ctx); err != nil {
		isMistyped := errors.Is(err, job.ErrConfig) && o.Device != job.DeviceAuto
		if isMistyped && len(earlier) > 0 {
			return nil, errors.Join(fmt.Errorf("%w; %s still has the earlier report", err, o.Out), outputs.Write(o.Out, earlier, perm.File))
		}
		r.setUpError = err
		if writeErr := r.write(true); writeErr != nil {
			return nil, errors.Join(err, writeErr)
		}
		return nil, fmt.Errorf("%w; the report is in %s", err, o.Out)
	}

	r.slots = s.countSlots()
	var mu sync.Mutex // guards r and the callbacks
	schedule(ctx, checks, r.slots, func(i int) {
		mu.Lock()
		o.OnStart(checks[i].title())
		mu.Unlock()
		result := s.runCheck(ctx, checks[i])

		mu.Lock()
		defer mu.Unlock()
		r.results[i] = result
		_ = r.write(false) // the last write reports an error that lasts
		o.OnResult(result)
	})
	results := r.listFinished()
	return results, cmp.Or(r.write(true), ctx.Err(), listFailures(results))
}

func (s *suite) runCheck(ctx context.Context, c check) Result {
	limited, cancel := context.WithTimeout(ctx, c.limit)
	defer cancel()
	start := time.Now()
	one := &session{suite: s, check: c, dir: filepath.Join(s.root, c.title())}
	var finding string
	err := os.MkdirAll(one.dir, perm.PrivateDir)
	if err == nil {
		finding, err = c.run(one, limited)
	}

	result := Result{Name: c.name, Part: c.part, Verdict: Failed, Seconds: time.Since(start).Seconds(), log: one.log.String()}
	_, isSkipped := errors.AsType[skipReason](err)
	switch {
	case err == nil:
		result.Verdict = Passed
		result.Finding = finding
	case ctx.Err() != nil:
		result.Verdict = Skipped
		result.Finding = "interrupted"
	case limited.Err() != nil:
		result.Finding = "it did not finish within " + quantity.FormatDuration(c.limit)
	case isSkipped:
		result.Verdict = Skipped
		result.Finding = err.Error()
	default:
		result.Finding = err.Error()
	}
	result.Finding = strings.Join(strings.Fields(result.Finding), " ")
	return result
}

// listFailures returns an error that names the failed checks, or nil.
func listFailures(results []Result) error {
	var names []string
	for _, r := range results {
		if r.Verdict == Failed {
			names = append(names, r.title())
		}
	}
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrFailed, strings.Join(names, ", "))
}

func (s *suite) isCPU() bool { return s.devices.Names[0] == job.DeviceCPU }

func (s *suite) imagesDir() string { return filepath.Join(s.root, "images") }

// checkCompute runs a part of the conformance suite. Its verbose log shows how far it came before a crash or a hang.
func (s *session) checkCompute(ctx context.Context) (string, error) {
	parts := strconv.Itoa(s.workload.computeParts)
	if err := s.runMP(ctx, nil, "doctor", "--compute", s.devices.Names[0], "--part", s.part, "--parts", parts, "--verbose"); err != nil {
		return "", err
	}
	return "operations, networks, updates and attacks match the CPU in float64", nil
}
