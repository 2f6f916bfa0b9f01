package main

import (
	"bufio"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"image"
	"image/color"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"mp/internal/glob"
	"mp/test/pretendgpu"
	"mp/test/testenv"
	"mp/test/testutil"
)

// With this variable, the test program is the demo.
const asDemo = "MPTEST_AS_DEMO"

func TestMain(m *testing.M) {
	if os.Getenv(asDemo) != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

// newDemo returns the demo's command, and the parent of its folder.
func newDemo(t *testing.T, env []string, args ...string) (*exec.Cmd, string) {
	testenv.Built(t, "mp", "all")
	out := t.TempDir()
	c := exec.CommandContext(t.Context(), os.Args[0], append(args, "-out", out)...)
	c.Dir = testenv.Root(t)
	// The user's own cluster and options must not matter.
	c.Env = append(env, asDemo+"=1", "MP_COORDINATOR=127.0.0.1:1", "MP_MODEL=unknown")
	return c, out
}

// writeColors writes a dataset whose two classes differ in color.
func writeColors(t *testing.T) string {
	dir := filepath.Join(t.TempDir(), "my $photos")
	for i := range 40 {
		picture := image.NewRGBA(image.Rect(0, 0, 16, 16))
		for p := range 16 * 16 {
			picture.Set(p%16, p/16, color.RGBA{uint8(60 + 120*(i%2)), uint8(40 + i), uint8(p), 255})
		}
		if err := writePNG(filepath.Join(dir, []string{"green", "red"}[i%2], fmt.Sprintf("%d.png", i)), picture); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// findOne returns the only file that matches a pattern below dir.
func findOne(t *testing.T, dir, pattern string) string {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil || len(found) != 1 {
		t.Fatalf("%s matches %v: %v", pattern, found, err)
	}
	return found[0]
}

// listProcessesIn returns the command lines of the processes whose working directory is below dir.
func listProcessesIn(dir string) (commands []string) {
	processes, _ := glob.In("/proc", "[0-9]*")
	for _, p := range processes {
		if cwd, _ := os.Readlink(p + "/cwd"); strings.HasPrefix(cwd, dir) {
			line, _ := os.ReadFile(p + "/cmdline")
			commands = append(commands, string(line))
		}
	}
	return commands
}

// checkProof compares the printed hashes with the weights, and requires a fault in only one of the runs.
func checkProof(t *testing.T, dir, printed string) {
	hashes := regexp.MustCompile(`(?m)^[0-9a-f]{64}$`).FindAllString(printed, -1)
	if len(hashes) != 2 {
		t.Fatalf("got %d hashes, want 2", len(hashes))
	}
	for run, wantFault := range map[string]bool{"robust": true, "alone": false} {
		runDir := findOne(t, dir, "runs/*-"+run)
		checkpoints, _ := glob.In(runDir, "checkpoints/update-*/model.safetensors")
		weights, err := os.ReadFile(slices.Max(checkpoints))
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprintf("%x", sha256.Sum256(weights)); got != hashes[0] || got != hashes[1] {
			t.Errorf("%s has the weights %s, but the demo printed %v", run, got, hashes)
		}

		events, err := os.ReadFile(filepath.Join(runDir, "events.jsonl"))
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(string(events), "recover_seconds"); got != wantFault {
			t.Errorf("%s recovered from a fault: %v, want %v", run, got, wantFault)
		}
	}
	if !regexp.MustCompile(`(?s)\$ kill -9 .* vanished .* next step after`).MatchString(printed) {
		t.Error("the recovery is not shown")
	}
}

// parseRow returns the figures of a run in the last table.
func parseRow(t *testing.T, printed, run string) (clean, robust float64) {
	rows := regexp.MustCompile(`(?m)^`+run+` +([\d.]+) +([\d.]+) `).FindAllStringSubmatch(printed, -1)
	if len(rows) == 0 {
		t.Fatalf("the table lacks %s", run)
	}
	last := rows[len(rows)-1]
	clean, _ = strconv.ParseFloat(last[1], 64)
	robust, _ = strconv.ParseFloat(last[2], 64)
	return clean, robust
}

func TestDemoOnDigits(t *testing.T) {
	t.Parallel()
	demo, out := newDemo(t, os.Environ(), "-epochs", "2")
	text, err := demo.CombinedOutput()
	printed := string(text)
	t.Log(printed)
	testenv.Require(t, !strings.Contains(printed, "pip cannot reach"), "access to pip's index")
	if err != nil {
		t.Fatal(err)
	}
	dir := findOne(t, out, "2*")

	t.Run("the weights survive the kill", func(t *testing.T) { checkProof(t, dir, printed) })
	t.Run("only the robust network resists the attack", func(t *testing.T) {
		normalClean, normalRobust := parseRow(t, printed, "normal")
		robustClean, robustRobust := parseRow(t, printed, "robust")
		if min(normalClean, robustClean) < 75 {
			t.Errorf("got clean accuracies of %v and %v %%, want at least 75", normalClean, robustClean)
		}
		if normalRobust > 10 {
			t.Errorf("the normal network keeps %v %%, want at most 10", normalRobust)
		}
		if robustRobust < 50 {
			t.Errorf("the robust network keeps %v %%, want at least 50", robustRobust)
		}
	})
	t.Run("the table has the accuracy on the downloaded digits", func(t *testing.T) {
		evaluate := exec.CommandContext(t.Context(), "./mp", "evaluate", filepath.Join(out, "mnist"), "--threads", "1",
			"--checkpoint", findOne(t, dir, "runs/*-robust"), "--weights", "last", "--json")
		evaluate.Dir = testenv.Root(t)
		result, err := evaluate.Output()
		if err != nil {
			t.Fatal(err)
		}
		var want struct{ Top1 float64 }
		if err := json.Unmarshal(result, &want); err != nil {
			t.Fatal(err)
		}
		if got, _ := parseRow(t, printed, "robust"); fmt.Sprintf("%.1f", got) != fmt.Sprintf("%.1f", want.Top1) {
			t.Errorf("got %v %%, want %v", got, want.Top1)
		}
	})
	t.Run("the attack was a job of the cluster", func(t *testing.T) { findOne(t, dir, "cluster/*-attack") })
	t.Run("it ends with the report", func(t *testing.T) {
		if want := "Report: " + findOne(t, dir, "report/report.html") + "\n"; !strings.HasSuffix(printed, want) {
			t.Errorf("want the last line %q", want)
		}
	})
	t.Run("the output is short", func(t *testing.T) {
		if lines := strings.Count(printed, "\n"); lines > 60 {
			t.Errorf("got %d lines, want at most 60", lines)
		}
		for line := range strings.Lines(printed) {
			if len(line) > columns+1 && !strings.Contains(line, out) {
				t.Errorf("too long: %s", line)
			}
		}
	})
	t.Run("no process is left", func(t *testing.T) {
		if left := listProcessesIn(dir); len(left) > 0 {
			t.Errorf("got %q", left)
		}
	})
}

func TestDemoOnSimulatedGPUs(t *testing.T) {
	for gpus, secondWorker := range map[int]string{1: "second --gpu 0 --shares-gpu &", 2: "second --gpu 1 &"} {
		t.Run(fmt.Sprint(gpus), func(t *testing.T) {
			if gpus > 1 {
				testenv.Long(t)
			}
			t.Parallel()
			env := pretendgpu.Environ(t, filepath.Join(testenv.Root(t), "build/pretend"), fmt.Sprintf("PRETEND_GPUS=%d", gpus))
			demo, out := newDemo(t, env, "-data", writeColors(t), "-epochs", "20")
			printed, err := demo.CombinedOutput()
			t.Logf("%s", printed)
			if err != nil {
				t.Fatal(err)
			}

			if !strings.Contains(string(printed), secondWorker) {
				t.Errorf("want the command %q", secondWorker)
			}
			checkProof(t, findOne(t, out, "2*"), string(printed))
		})
	}
}

func TestSignalLeavesNoProcess(t *testing.T) {
	for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGKILL} {
		t.Run(signal.String(), func(t *testing.T) {
			demo, out := newDemo(t, os.Environ(), "-data", writeColors(t), "-epochs", "20")
			stdout, err := demo.StdoutPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := demo.Start(); err != nil {
				t.Fatal(err)
			}
			for lines := bufio.NewScanner(stdout); lines.Scan() && lines.Text() != "$ mp watch robust"; {
			}
			if running := listProcessesIn(out); len(running) < 3 {
				t.Fatalf("got the processes %q, want a coordinator and two workers", running)
			}

			if err := demo.Process.Signal(signal); err != nil {
				t.Fatal(err)
			}
			io.Copy(io.Discard, stdout)
			if err := demo.Wait(); err == nil {
				t.Error("the demo exited with 0")
			}
			testutil.WaitUntil(t, "all processes have ended", func() bool { return len(listProcessesIn(out)) == 0 })
		})
	}
}

func TestTooFewEpochsAreRefusedBeforeTraining(t *testing.T) {
	demo, _ := newDemo(t, os.Environ(), "-data", writeColors(t), "-epochs", "1")
	printed, err := demo.CombinedOutput()
	if err == nil {
		t.Error("the demo exited with 0")
	}
	if !strings.HasSuffix(string(printed), "at least 20\n") || strings.Contains(string(printed), "$ mp") {
		t.Errorf("got:\n%s", printed)
	}
}

func TestDifferentWeightsFailTheDemo(t *testing.T) {
	for _, hashes := range [][]string{{"a", "b"}, {"a"}, nil} {
		if checkHashes(hashes) == nil {
			t.Errorf("%q count as a proof", hashes)
		}
	}
}

func TestChosenGPUsAreFreeAndAlike(t *testing.T) {
	got := chooseGPUs([]finding{
		{"driver", "ok", "580"},
		{"GPU 0", "note", "A100, compute capability 8.0"},
		{"GPU 1", "ok", "T4, compute capability 7.5, 1 GiB used"},
		{"GPU 2", "ok", "A100, compute capability 8.0"},
		{"GPU 3", "ok", "T4, compute capability 7.5, 2 GiB used"},
		{"GPU 4", "ok", "T4, compute capability 7.5"},
	})
	if want := []int{1, 3}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
