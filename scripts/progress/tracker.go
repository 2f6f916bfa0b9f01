package main

import (
	"os"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// A step here is a build command of the Makefile. It prints a marker when it starts, with its
// estimated seconds on one slow core, and another when it finishes.
var (
	startMarker = regexp.MustCompile(`^\x1e\+(\d+) (.*)\n`)
	endMarker   = regexp.MustCompile(`^\x1e-(.*)\n`)
	// plannedStep matches a start marker in the output of make -n.
	plannedStep = regexp.MustCompile(`\\036\+(\d+) ([^\\]*)\\n`)
)

// staleSources is a `go list` template that prints each package that needs compiling, with its
// files.
const staleSources = `{{if .Stale}}{{.ImportPath}}{{$d := .Dir}}{{range .GoFiles}}	{{$d}}/{{.}}{{end}}` +
	`{{range .CgoFiles}}	{{$d}}/{{.}}{{end}}{{end}}`

// compileBytesPerSecond is the rate at which one slow core compiles Go source.
const compileBytesPerSecond = 300_000

// tracker estimates the progress of a build. Work is measured in seconds of one slow core. It is
// safe for concurrent use.
type tracker struct {
	now   func() time.Time
	cores float64

	mu        sync.Mutex
	total     float64
	remaining map[string]float64 // unfinished work, by step or Go package
	packages  map[string]bool    // import paths of the Go packages
	startTime time.Time
	running   map[string]time.Time // start time, by step
}

func newTracker(steps map[string]float64) *tracker {
	t := &tracker{
		now: time.Now, cores: float64(runtime.NumCPU()),
		remaining: map[string]float64{}, packages: map[string]bool{}, running: map[string]time.Time{},
	}
	t.startTime = t.now()
	for name, seconds := range steps {
		t.remaining[name] = seconds
		t.total += seconds
	}
	return t
}

// addPackages adds the Go packages that will be compiled.
func (t *tracker) addPackages(packages map[string]float64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, seconds := range packages {
		t.remaining[name] = seconds
		t.packages[name] = true
		t.total += seconds
	}
}

// parseSteps returns the estimated seconds of each step in the output of make -n.
func parseSteps(plan string) map[string]float64 {
	all := map[string]float64{}
	for _, m := range plannedStep.FindAllStringSubmatch(plan, -1) {
		all[m[2]], _ = strconv.ParseFloat(m[1], 64)
	}
	return all
}

// estimatePackages returns the estimated compile time of each package in the output of
// staleSources.
func estimatePackages(listed string) map[string]float64 {
	all := map[string]float64{}
	for line := range strings.Lines(listed) {
		names := strings.Split(strings.TrimSpace(line), "\t")
		for _, file := range names[1:] {
			if f, err := os.Stat(file); err == nil {
				all[names[0]] += float64(f.Size()) / compileBytesPerSecond
			}
		}
	}
	return all
}

// handleLine updates the progress from one line of make's output. ok reports whether the line is a
// progress marker or the name of a compiled package. If the line starts a step, started is the
// step's name.
func (t *tracker) handleLine(line string) (started string, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if m := startMarker.FindStringSubmatch(line); m != nil {
		t.running[m[2]] = t.now()
		return m[2], true
	}
	name := strings.TrimSuffix(line, "\n")
	if m := endMarker.FindStringSubmatch(line); m != nil {
		name = m[1]
		delete(t.running, name)
	} else if !t.packages[name] {
		return "", false
	}
	delete(t.remaining, name)
	return "", true
}

// progress returns the completed fraction, the estimated remaining time and the names of the
// running steps.
func (t *tracker) progress() (fraction float64, left time.Duration, names []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.now()
	done := t.total
	for _, seconds := range t.remaining {
		done -= seconds
	}
	var running []string
	for name, since := range t.running {
		done += min(now.Sub(since).Seconds(), 0.9*t.remaining[name])
		running = append(running, name)
	}
	slices.Sort(running)
	// The measured rate is noisy at first, so it is blended with a prior: this many seconds on slow
	// cores.
	const priorSeconds = 20
	rate := (done + priorSeconds*t.cores) / (now.Sub(t.startTime).Seconds() + priorSeconds)
	left = time.Duration((t.total - done) / rate * float64(time.Second)).Round(time.Second)
	return done / t.total, max(time.Second, left), running
}
