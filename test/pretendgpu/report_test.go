package pretendgpu

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"mp/app/doctor/gpureport"
	"mp/internal/exitcode"
	"mp/test/testenv"
)

// runGPUReport runs mp doctor gpu on a simulated T4, and returns its exit code, results and report.
func runGPUReport(t *testing.T, settings []string, args ...string) (code int, results []gpureport.Result, report string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "report.txt")
	settings = append([]string{"PRETEND_MODEL=T4", "PRETEND_CAPABILITY=75"}, settings...)
	code, stdout, stderr := runChild(t, "mp", settings, append([]string{"doctor", "gpu", "--quick", "--json", "--out", path}, args...)...)
	var printed struct{ Checks []gpureport.Result }
	if err := json.Unmarshal([]byte(stdout), &printed); err != nil {
		t.Fatalf("mp doctor gpu exited with %d, %q:\n%s", code, stdout, stderr)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return code, printed.Checks, string(text)
}

// writePeer returns an interpreter that stands for a PyTorch on this GPU, whose steps take the given time.
func writePeer(t *testing.T, seconds float64) string {
	t.Helper()
	script := fmt.Sprintf(`#!/bin/sh
case "$1 $6" in
"-m describe") echo '{"version": "0.0", "cuda": true, "timm": true}' >"$5" ;;
"-m "*) LD_PRELOAD= exec '%s' "$@" ;; # torchvision needs the real CUDA runtime
*) echo '{"seconds": [%g]}' ;;
esac
`, testenv.PeersPython(t), seconds)
	path := filepath.Join(t.TempDir(), "python")
	if err := os.WriteFile(path, []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestGPUReportPasses(t *testing.T) {
	t.Parallel()
	checks := gpureport.CheckNames()
	if !testenv.IsLong() { // TestDeviceChecksPass covers the first
		checks = checks[1:]
	}
	code, results, report := runGPUReport(t, nil, "--only", strings.Join(checks, ","), "--python", writePeer(t, 1e6))
	if code != exitcode.Done {
		t.Errorf("got exit code %d:\n%s", code, report)
	}
	var names []string
	for _, r := range results {
		names = append(names, r.Name)
		if r.Verdict != gpureport.Passed {
			t.Errorf("got %s", r)
		}
	}
	if !slices.Equal(slices.Compact(names), checks) {
		t.Errorf("got the results %v, want those of %v", results, checks)
	}
	for _, want := range []string{"Pretend T4", "PGD training in fp16", "resnet8 fp16", "summed with NCCL 2.", "resnet8 pgd", "over the ring and with NCCL"} {
		if !strings.Contains(report, want) {
			t.Errorf("the report lacks %q:\n%s", want, report)
		}
	}
}

func TestGPUReportFindsPlantedFaults(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		check, fault     string
		verdict, finding string
		long             bool
	}{
		{check: "compute", fault: "PRETEND_WRONG_OPERATION=gradient", finding: "differ from the reference", long: true},
		{check: "compute", fault: "PRETEND_ERROR=ecc", finding: "ECC"},
		{check: "graphs", fault: "PRETEND_NO_GRAPHS=1", finding: "CUDA graph"},
		{check: "graphs", fault: "PRETEND_WRONG_GRAPHS=1", finding: "different result", long: true},
		{check: "graphs", fault: "PRETEND_CAPTURE_CRASH=1", finding: "worker failed", long: true},
		{check: "graphs", fault: "PRETEND_WRONG_OPERATION=unsteady", finding: "eager execution gave the weights", long: true},
		{check: "kill", fault: "PRETEND_WRONG_OPERATION=unsteady", finding: "was killed, gave the weights"},
		{check: "nccl", fault: "PRETEND_NCCL=wrong", finding: "differs from the ring's"},
		{check: "nccl", fault: "PRETEND_NCCL=error", finding: "simulated remote error", long: true},
		{check: "nccl", fault: "PRETEND_NCCL=refuse", verdict: gpureport.Skipped, finding: "cannot share", long: true},
		{check: "ahead", fault: "PRETEND_WRONG_OPERATION=unsteady", finding: "with --adv-ahead over the ring, two workers on one GPU gave", long: true},
		{check: "narrow", fault: "PRETEND_WRONG_KERNEL=round_to_bytes", finding: "with --sum-bits=8 over the ring", long: true},
		{check: "narrow", fault: "PRETEND_NCCL=error", finding: "simulated remote error", long: true},
		{check: "attacks/fast", fault: "PRETEND_WRONG_OPERATION=gradient", finding: "GPU check failed", long: true},
		{check: "families", fault: "PRETEND_WRONG_OPERATION=gradient", finding: "GPU check failed", long: true},
		{check: "verify", fault: "PRETEND_WRONG_OPERATION=unsteady", finding: "verification failed", long: true},
		{check: "pgd", fault: "PRETEND_REAL_TIME=1", finding: "much slower", long: true},
		{check: "exported", fault: "PRETEND_WRONG_OPERATION=pool-any", finding: "differs from PyTorch's"},
		{check: "speed", fault: "PRETEND_REAL_TIME=1", finding: "much slower"},
	} {
		t.Run(c.check+","+c.fault, func(t *testing.T) {
			if c.long {
				testenv.Long(t)
			}
			wantCode := exitcode.Done
			if c.verdict == "" {
				c.verdict = gpureport.Failed
				wantCode = exitcode.Failed
			}
			code, results, report := runGPUReport(t, []string{c.fault}, "--only", c.check, "--python", writePeer(t, 1e-6))
			if code != wantCode {
				t.Errorf("got exit code %d, want %d", code, wantCode)
			}
			if results[0].Verdict != c.verdict {
				t.Errorf("got %s, want %s:\n%s", results[0], c.verdict, report)
			}
			if !strings.Contains(results[0].Finding, c.finding) {
				t.Errorf("got %s, want %q in it", results[0], c.finding)
			}
			if !strings.Contains(report, results[0].String()) {
				t.Errorf("the report lacks the result:\n%s", report)
			}
		})
	}
}

func TestGPUReportWaitsForSlowNCCL(t *testing.T) {
	t.Parallel()
	code, results, report := runGPUReport(t, []string{"PRETEND_GPUS=2", "PRETEND_NCCL_START=15"}, "--device", "0,1", "--only", "nccl")
	if code != exitcode.Done {
		t.Errorf("got exit code %d:\n%s", code, report)
	}
	if results[0].Verdict != gpureport.Passed {
		t.Errorf("got %s", results[0])
	}
}

func TestGPUReportIsWrittenWithoutChecks(t *testing.T) {
	t.Parallel()
	for setting, want := range map[string]string{
		"PRETEND_DRIVER=12080":  "driver is too old",
		"CUDA_VISIBLE_DEVICES=": "CUDA_VISIBLE_DEVICES hides all",
		"TMPDIR=/dev/null":      "create a temporary directory",
	} {
		t.Run(setting, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "report.txt")
			code, _, stderr := runChild(t, "mp", []string{setting}, "doctor", "gpu", "--out", path)
			if code == exitcode.Done {
				t.Error("got exit code 0")
			}
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatalf("%v:\n%s", err, stderr)
			}
			for _, pattern := range []string{"FAILED +setup .*" + want, `\$ \S+ doctor\n`} {
				if !regexp.MustCompile(pattern).Match(text) {
					t.Errorf("the report lacks %q:\n%s", pattern, text)
				}
			}
		})
	}
}

func TestGPUReportRejectsBadInput(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"--device 2":             "indices from 0 to 1",
		"--device 0,1":           "of the same model",
		"--only graph":           "choose from compute, graphs",
		"--only attacks/pgd":     "attacks/autoattack, attacks/fast",
		"--out /dev/null/report": "choose another --out",
	} {
		t.Run(args, func(t *testing.T) {
			settings := []string{"PRETEND_GPUS=2", "PRETEND_MODEL=T4,A100"}
			settings = append(settings, "MP_OUT="+filepath.Join(t.TempDir(), "report.txt"))
			code, _, stderr := runChild(t, "mp", settings, strings.Fields("doctor gpu "+args)...)
			if code != exitcode.BadInput {
				t.Errorf("got exit code %d, want %d", code, exitcode.BadInput)
			}
			if !strings.Contains(stderr, want) {
				t.Errorf("got %q, want %q in it", stderr, want)
			}
		})
	}
}
