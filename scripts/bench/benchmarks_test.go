package bench

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// benchmarks.py rewrites the generated blocks of the real page, and with --check detects a
// regression.
func TestBenchmarksAreRegeneratedAndChecked(t *testing.T) {
	dir := t.TempDir()
	page, mp, python := filepath.Join(dir, "RESULTS.md"), filepath.Join(dir, "mp"), filepath.Join(dir, "python")
	text, err := os.ReadFile("RESULTS.md")
	// The stub prints the rows of mp bench for each model, and fails if an exported network is missing.
	const stub = `#!/usr/bin/env python3
import json, os, sys
models = sys.argv[sys.argv.index("--model") + 1].split(",") if "--model" in sys.argv else ["scenenet"]
assert all(os.path.exists(m) for m in models if m.endswith(".safetensors"))
def row(name, value, ratio, peer): return {"name": name, "value": value, "unit": "images/s", "ratio": ratio, "peer": peer}
ratio, rows = float(os.environ["RATIO"]) if sys.argv[2] == os.environ["COMMAND"] else 20, []
for m in models:
    rows.append(row(m + " fp32", 1234.5, ratio, "PyTorch 61.728" + os.environ.get("FAILURE", "")))
    if sys.argv[2] == "step" and "--compile" in sys.argv:
        rows += [row(m + " fp32, fastest peer", 1234.5, ratio / 2, "torch.compile 123.45"), row(m + " fp32, of the peak", 50, .25, "matrix multiplication 200")]
print(json.dumps({"rows": rows}))`
	const exporterStub = `#!/bin/sh
cd "$2" && shift 2 && for name; do touch "$name.safetensors"; done`
	if err := errors.Join(err, os.WriteFile(page, text, 0o600), os.WriteFile(mp, []byte(stub), 0o700), os.WriteFile(python, []byte(exporterStub), 0o700)); err != nil {
		t.Fatal(err)
	}
	run := func(command, ratio string, args ...string) (string, error) {
		c := exec.CommandContext(t.Context(), "./benchmarks.py", append([]string{"--mp", mp, "--python", python, "--page", page, "--max-load", "1e9"}, args...)...)
		c.Env = append(os.Environ(), "COMMAND="+command, "RATIO="+ratio)
		out, err := c.CombinedOutput()
		return string(out), err
	}
	if out, err := run("step", "20"); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	text, _ = os.ReadFile(page)
	for _, want := range []string{
		"|---|\n| scenenet fp32 | 1,234 images/s | PyTorch | 20.00 |\n<!-- end -->",
		"|---|\n| resnet50 fp32 | 1,234 images/s | torch.compile | 10.00 | 25 % of 200 GFLOP/s |\n| vit_tiny",
	} {
		if !strings.Contains(string(text), want) {
			t.Errorf("the page lacks %q:\n%s", want, text)
		}
	}
	for _, c := range []struct {
		command, ratio, pattern string
		failures                int
	}{
		{"step", "18.1", ".", 0}, {"step", "17.9", ".", 5}, {"step", "17.9", "^scenenet", 1},
		{"predict", "17.9", "resnet50", 1}, {"predict", "17.9", "exported", 0}, {"attack", "17.9", "attack", 2},
	} {
		if out, err := run(c.command, c.ratio, "--check", c.pattern); (err != nil) != (c.failures > 0) || strings.Count(out, "FAILED") != c.failures {
			t.Errorf("%+v against 20: got %v, %s", c, err, out)
		}
	}
	if out, err := run("step", "20", "--check", "nothing"); err == nil {
		t.Errorf("a pattern without a match passed: %s", out)
	}
	t.Setenv("FAILURE", "; torch.compile failed: no compiler")
	if out, err := run("step", "20", "--check", "^scenenet"); err == nil || !strings.Contains(out, "FAILED") {
		t.Errorf("a row with a failed peer passed: %s", out)
	}
}
