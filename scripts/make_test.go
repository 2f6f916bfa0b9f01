package scripts

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"mp/test/testenv"
)

// make -n only prints its plan, and -W treats a file as edited.
func TestMakeRebuildsWhatChanged(t *testing.T) {
	testenv.Built(t, "build/obj/ops/together.d", "libs")
	for _, c := range []struct{ name, args, want string }{
		{"Go always checks its embedded files", "", "-o mp ."},
		{"a header", "-W ops/csrc/tokenrows.h", "-c ops/csrc/tokenrows.cc"},
		{"a header of a header", "-W ops/csrc/packed/simd.h", "-c ops/csrc/packed/kernels.cc"},
		{"a part of the joint translation unit", "-W " + testenv.Root(t) + "/ops/csrc/call.cc", "together.cc -o"},
		{"a removed source", "TOGETHER=ops/csrc/call.cc", "together.cc -o"},
		{"the compiler's flags", "-W ops/native.mk", "-c ops/pixel/csrc/jpeg.cc"},
	} {
		t.Run(c.name, func(t *testing.T) {
			args := append([]string{"-n", "-C", testenv.Root(t), "mp"}, strings.Fields(c.args)...)
			plan, err := exec.CommandContext(t.Context(), "make", args...).CombinedOutput()
			if err != nil {
				t.Fatalf("make: %v\n%s", err, plan)
			}
			if !strings.Contains(string(plan), c.want) {
				t.Errorf("the plan lacks %q:\n%s", c.want, plan)
			}
		})
	}
}

func TestMakeStartsTheLongestCompilationFirst(t *testing.T) {
	build := t.TempDir()
	torch := filepath.Dir(filepath.Dir(testenv.Built(t, "build/libtorch/lib/libtorch_cpu.so", "libs")))
	// A compiler that does nothing keeps the order of a parallel build, which make -n does not show.
	out, err := exec.CommandContext(t.Context(), "make", "-C", testenv.Root(t), "--trace", "V=1", "CXX=true", "GPU=",
		"BUILD="+build, "LIBTORCH="+torch, "libs").CombinedOutput()
	if err != nil {
		t.Fatalf("make: %v\n%s", err, out)
	}

	first := regexp.MustCompile(`'\S*/(\S+\.o)'`).FindSubmatch(out)
	if first == nil {
		t.Fatalf("nothing is compiled:\n%s", out)
	}
	if got := string(first[1]); got != "together.o" {
		t.Errorf("make starts with %s, want together.o", got)
	}
}

func TestOnlyOwnPackagesLoseDebugInformation(t *testing.T) {
	compiler := filepath.Join(t.TempDir(), "compile")
	if err := os.WriteFile(compiler, []byte("#!/bin/sh\necho \"$@\"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	// Go asks for the compiler's version without a package, and keys its cache with the answer.
	for pkg, want := range map[string]string{"mp": "-dwarf=false x", "mp/ops": "-dwarf=false x", "mpeg/ops": "x", "runtime": "x", "": "x"} {
		wrapper := exec.CommandContext(t.Context(), "./nodwarf.sh", compiler, "x")
		wrapper.Env = append(os.Environ(), "TOOLEXEC_IMPORTPATH="+pkg)
		out, err := wrapper.Output()
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.TrimSpace(string(out)); got != want {
			t.Errorf("%q is compiled with %q, want %q", pkg, got, want)
		}
	}
}

// All C++ depends on these files, so updating one again would recompile it.
func TestMakeKeepsWhatAnEarlierGoalUpdated(t *testing.T) {
	for file, recipe := range map[string]string{
		"obj/libtorch-path": "$(MAKE) $(FILE)",
		"site/libtorch.txt": "cp scripts/wheels/libtorch.txt $(FILE)",
		"cuda/nccl.txt":     "cp scripts/wheels/nccl.txt $(FILE)",
	} {
		t.Run(file, func(t *testing.T) {
			build := t.TempDir()
			path := filepath.Join(build, file)
			const updatedAt = 1_000_000_000
			rule := fmt.Sprintf("earlier: ; mkdir -p $(dir $(FILE)) && %s && touch -d @%d $(FILE)", recipe, updatedAt)
			command := exec.CommandContext(t.Context(), "make", "-j1", "--eval", rule,
				"BUILD="+build, "LIBTORCH="+build+"/site/torch", "FILE="+path, "earlier", path)
			command.Dir = testenv.Root(t)
			command.Env = append(os.Environ(), "PIP_NO_INDEX=1")
			if out, err := command.CombinedOutput(); err != nil {
				t.Fatalf("make: %v\n%s", err, out)
			}

			info, err := os.Stat(path)
			if err != nil {
				t.Fatal(err)
			}
			if info.ModTime().Unix() != updatedAt {
				t.Error("the second goal wrote the file again")
			}
		})
	}
}

// The Go of go.mod accepts these flags anyway, so a successful build does not test this.
func TestMakeAllowsOnlyTheRunPathsOfGotorch(t *testing.T) {
	run := func(script string) string {
		command := exec.CommandContext(t.Context(), "bash", "-ec", script)
		command.Dir = testenv.Root(t)
		out, err := command.Output()
		if err != nil {
			t.Fatalf("%s: %v", script, err)
		}
		return string(out)
	}
	allowed := regexp.MustCompile(run(`unset CGO_LDFLAGS_ALLOW; eval "$(make --no-print-directory env)"; printf %s "$CGO_LDFLAGS_ALLOW"`))
	flags := regexp.MustCompile(`-Wl,-rpath \S+`).FindAllString(run(`go list -deps -f '{{join .CgoLDFLAGS " "}}' .`), -1)
	if len(flags) == 0 {
		t.Error("gotorch has no such flag: remove CGO_LDFLAGS_ALLOW from the Makefile")
	}
	for _, flag := range flags {
		if allowed.FindString(flag) != flag {
			t.Errorf("%q does not allow %q", allowed, flag)
		}
	}
	if allowed.MatchString("-Wl,-rpath /go/pkg/mod/example.com/other@v1.0.0/cgotorch") {
		t.Errorf("%q allows the flag of another module", allowed)
	}
	const own = `^-Wl,-a$|-b\.c`
	got := run(`export CGO_LDFLAGS_ALLOW='` + own + `'
		for _ in 1 2; do eval "$(make --no-print-directory env)"; done; printf %s "$CGO_LDFLAGS_ALLOW"`)
	if want := allowed.String() + "|" + own; got != want {
		t.Errorf("with the user's own pattern: got %q, want %q", got, want)
	}
}
