package gpureport

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"mp/internal/process"
	"mp/run/metrics"
)

func TestHungDriverIsReported(t *testing.T) {
	t.Setenv("PATH", "") // without nvidia-smi
	path := filepath.Join(t.TempDir(), "report.txt")
	synctest.Test(t, func(t *testing.T) {
		hang := func() (Devices, error) {
			<-t.Context().Done()
			return Devices{}, nil
		}
		if _, err := Run(t.Context(), Options{Program: "missing", Out: path, FindDevices: hang}); err == nil {
			t.Error("got no error")
		}
	})

	report, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if want := "did not list its GPUs"; !strings.Contains(string(report), want) {
		t.Errorf("the report lacks %q:\n%s", want, report)
	}
}

func TestSetupErrorSurvivesAnUnwritableReport(t *testing.T) {
	t.Setenv("PATH", "") // without nvidia-smi
	path := filepath.Join(t.TempDir(), "report.txt")
	errNoDriver := errors.New("no driver")
	obstructAndFail := func() (Devices, error) {
		return Devices{}, errors.Join(errNoDriver, os.Remove(path), os.MkdirAll(filepath.Join(path, "in the way"), 0o755))
	}

	_, err := Run(t.Context(), Options{Program: "missing", Out: path, FindDevices: obstructAndFail})
	if !errors.Is(err, errNoDriver) {
		t.Fatalf("got the error %v, want %v", err, errNoDriver)
	}
	if want := "write the report"; !strings.Contains(err.Error(), want) {
		t.Errorf("the error %q lacks %q", err, want)
	}
}

func TestProcessThatCannotBeKilledIsAbandoned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if awaitExit(ctx, &process.Process{Done: make(chan struct{})}) {
			t.Error("the process counts as exited")
		}
	})
}

// Each check takes a second.
func TestChecksShareTheSlots(t *testing.T) {
	checks := []check{{processes: 1}, {processes: 2}, {processes: 1}, {processes: 1}, {}, {}}
	for name, c := range map[string]struct {
		slots  int
		limit  time.Duration
		starts []int // in seconds; -1: never
	}{
		"one slot":    {slots: 1, limit: time.Hour, starts: []int{0, 1, 2, 3, 4, 5}},
		"three slots": {slots: 3, limit: time.Hour, starts: []int{0, 0, 1, 1, 2, 3}},
		"many slots":  {slots: 16, limit: time.Hour, starts: []int{0, 0, 0, 0, 1, 2}},
		"interrupted": {slots: 3, limit: time.Second / 2, starts: []int{0, 0, -1, -1, -1, -1}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), c.limit)
				defer cancel()
				begin := time.Now()
				starts := slices.Repeat([]int{-1}, len(checks))
				schedule(ctx, checks, c.slots, func(i int) {
					start := time.Since(begin)
					time.Sleep(time.Second)
					starts[i] = int(start.Seconds())
				})
				if !slices.Equal(starts, c.starts) {
					t.Errorf("the checks start at %v, want %v", starts, c.starts)
				}
			})
		})
	}
}

func TestWarningOfTheGPUCheckIsAFailure(t *testing.T) {
	log := runLog{messages: []metrics.Message{{Topic: metrics.TopicGPUCheck, Text: "conv2d is imprecise", Warning: true}}}
	if log.checkNoFallback() == nil {
		t.Error("got no error")
	}
}

func TestCompareRobustImages(t *testing.T) {
	parse := func(marks string) (isRobust []bool) {
		for _, mark := range marks {
			isRobust = append(isRobust, mark == '1')
		}
		return isRobust
	}
	for name, c := range map[string]struct {
		gpu, cpu string
		passes   bool
	}{
		"one differs":         {gpu: "111000", cpu: "110000", passes: true},
		"other images":        {gpu: "101000", cpu: "110000"},
		"fewer images":        {gpu: "11000", cpu: "110000"},
		"nearly all fooled":   {gpu: "100000", cpu: "100000"},
		"nearly all unfooled": {gpu: "111110", cpu: "111110"},
	} {
		t.Run(name, func(t *testing.T) {
			if _, err := compareRobustImages(parse(c.gpu), parse(c.cpu)); (err == nil) != c.passes {
				t.Errorf("got the error %v, want it to pass: %t", err, c.passes)
			}
		})
	}
}
