package archtest

import (
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func TestModuleFollowsRules(t *testing.T) {
	files, err := parseTree(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}
	if !slices.ContainsFunc(files, func(f sourceFile) bool { return f.name == "main.go" }) {
		t.Fatalf("main.go is not among %d files: the test reads the wrong directory", len(files))
	}
	for _, b := range findViolations(files) {
		t.Error(b)
	}
	for _, pattern := range findStalePatterns(files) {
		t.Errorf("layers.go names %s, which does not exist", pattern)
	}
	for where := range pureCode() {
		if !slices.ContainsFunc(files, func(f sourceFile) bool { return f.name == where || f.pkg == where }) {
			t.Errorf("pureCode() lists %s, which does not exist", where)
		}
	}
	found := checkErrors(files, func(sourceFile, string, ...any) {})
	for why, names := range unmarked() {
		for _, name := range names {
			if !found[name] {
				t.Errorf("unmarked() lists %s (%s), which does not exist or is marked: remove it", name, why)
			}
		}
	}
}

// Every rule must be able to fail.
func TestEveryRuleDetectsViolation(t *testing.T) {
	for _, c := range []struct{ file, text, want string }{
		{"main.go", "package main\nimport _ \"mp/worker\"", "main.go only calls cmd"},
		{"worker/w.go", "package worker\nimport _ \"mp/cmd\"", "imports mp/cmd"},
		{"worker/w.go", "package worker\nimport _ \"mp/coordinator\"", "talks to the coordinator only through mppb"},
		{"worker/w.go", "package worker\nimport _ \"C\"", "only ops, ops/nvml, ops/pixel and ops/stdio import"},
		{"worker/w.go", "package worker\nimport \"os\"\nvar x = os.Getenv(\"A\")", "only cmd reads"},
		{"worker/w.go", "package worker\nimport _ \"os/signal\"", "only cmd reads"},
		{"model/m.go", "package model\nimport _ \"flag\"", "only cmd reads"},
		{"model/m.go", "package model\nimport _ \"mp/data\"", "does not depend on datasets"},
		{"model/m.go", "package model\nimport _ \"mp/test/shared\"", "for tests only"},
		{"data/pack/d.go", "package pack\nimport _ \"mp/ops\"", "packing must not need libtorch"},
		{"data/pack/d.go", "package pack\nimport _ \"github.com/wangkuiyi/gotorch\"", "packing must not need libtorch"},
		{"run/checkpoint/c.go", "package checkpoint\nimport _ \"golang.org/x/sys/unix\"", "readable without libtorch"},
		{"run/job/j.go", "package job\nimport _ \"os\"", "it is pure"},
		{"model/optim/schedule.go", "package optim\nimport _ \"time\"", "it is pure"},
		{"worker/w.go", "package worker\nimport \"math/rand/v2\"\nvar x = rand.IntN(3)", "comes from the run's seed"},
		{"model/m.go", "package model\nvar seen map[string]int", "without a value"},
		{"model/m.go", "package model\nvar n = 1\nfunc f() { n++ }", "changes the package's variable n"},
		{"model/m.go", "package model\nvar t = map[int]struct{ x []int }{}\nfunc f() { t[1].x[2] = 3 }", "changes the package's variable t"},
		{"run/report/r.go", "package report\nimport \"path/filepath\"\nvar x, _ = filepath.Glob(\"a\")", "use glob.In"},
		{"run/report/r.go", "package report\nimport \"io/fs\"\nvar x, _ = fs.Glob(nil, \"a\")", "use glob.In"},
		{"run/r.go", "package run\nimport \"os\"\nvar _ = os.Mkdir(\"a\", 0o755)", "has the mode 0o755"},
		{"run/r.go", "package run\nconst mode = 0644", "has the mode 0644"},
		{"run/r.go", "package run\nfunc g() { f.Chmod(mode) }", "uses Chmod"},
		{"run/r.go", "package run\nimport \"os\"\nvar _, _ = os.MkdirTemp(\"runs\", \"a\")", "outside the temporary folder"},
		{"cmd/jobs/j.go", "package jobs\nimport _ \"mp/cmd/training\"", "only cmd imports the packages of commands"},
		{"cmd/c.go", "package cmd\nimport _ \"mp/test/new\"", "for tests only"},
		{"worker/service/s.go", "package service\nimport _ \"mp/app/localcluster\"", "must not import a later folder"},
		{"app/bench/b.go", "package bench\nimport _ \"mp/cmd/cli\"", "must not import a later folder"},
		{"internal/new/n.go", "package new\nimport _ \"mp/run/job\"", "must not import a later folder"},
		{"run/result/r.go", "package result\nimport _ \"mp/run/web\"", "how a run is displayed"},
		{"app/eval/e.go", "package eval\nimport _ \"mp/run/report\"", "only reports need the renderer"},
		{"worker/w.go", "package worker\nimport _ \"github.com/hashicorp/raft\"", "only coordinator knows"},
		{"run/report/r.go", "package report\nimport \"os\"\nvar x = os.Rename(\"a\", \"b\")", "use internal/atomicfile"},
		{"run/web/w.go", "package web\nvar x = strings.Contains(line, \"has ended\")", "must not change behavior"},
		{"run/web/w.go", "package web\nvar x = strings.HasSuffix(err.Error(), id+\"/inputs\")", "must not change behavior"},
		{"run/web/w.go", "package web\nconst busy = \"busy\"\nvar x = j.Reason == busy", "must not change behavior"},
		{"run/web/w.go", "package web\nfunc f() { switch line { case \"left out\": } }", "must not change behavior"},
		{"run/web/w.go", "package web\nconst x = \"job.yaml\"", "agree on what a run is"},
		{"run/web/w.go", "package web\nvar x = metrics.Salvage(nil)", "agree on what a run is"},
		{"util/u.go", "package util", "a package without a rule"},
		{"run/metrics/m.go", "package metrics\nimport \"errors\"\nvar ErrConfig = errors.New(\"x\")", "exit code 64"},
		{"internal/badinput/b.go", "package badinput\nimport _ \"mp/run/job\"", "it imports none of them"},
		{"run/metrics/m.go", "package metrics\nfunc init() {}", "no init() functions"},
		{"ops/pixel/p.go", "package pixel\nimport _ \"mp/ops\"", "without libtorch"},
		{"protocol/mppb/m.pb.go", "// Code generated by hand. DO NOT EDIT.\npackage mppb\nimport _ \"mp/run/job\"", "so they import none of them"},
		{"attack/remote/e.go", "package remote\nimport _ \"mp/worker\"", "remote attacks depend on neither"},
		{"attack/measure/e.go", "package measure\nimport _ \"google.golang.org/grpc\"", "must not depend on the cluster"},
		{"worker/train/e.go", "package train\nimport _ \"mp/attack/remote\"", "one replica on one device"},
		{"coordinator/c.go", "package coordinator\nimport _ \"mp/worker\"", "only through mppb"},
		{"run/web/w.go", "package web\nimport _ \"mp/protocol/mppb\"", "no direct access to a cluster"},
		{"deploy/d.go", "package deploy\nimport _ \"mp/run/job\"", "needs no other package of mp"},
		{"coordinator/membership/m.go", "package membership\nimport _ \"mp/protocol/mppb\"", "without I/O"},
	} {
		files, err := parseTree(fstest.MapFS{c.file: {Data: []byte(c.text)}})
		if err != nil {
			t.Fatal(err)
		}
		if got := findViolations(files); len(got) != 1 || !strings.Contains(got[0], c.want) || !strings.HasPrefix(got[0], c.file+" ") {
			t.Errorf("%s with %q: got %q, want one violation with %q", c.file, c.text, got, c.want)
		}
	}
}

func TestAllowedCodePasses(t *testing.T) {
	files, err := parseTree(fstest.MapFS{
		"main.go":                  {Data: []byte("package main\nimport (\n\"os\"\n\"mp/cmd\"\n)\nvar _ = os.Args")},
		"cmd/c.go":                 {Data: []byte("package cmd\nimport (\n\"os\"\n_ \"os/signal\"\n_ \"github.com/spf13/cobra\"\n_ \"mp/worker\"\n)\nvar _ = os.Args")},
		"data/pack/d.go":           {Data: []byte("package pack\nimport _ \"mp/ops/pixel\"")},
		"ops/o.go":                 {Data: []byte("package ops\nimport \"C\"\nimport _ \"github.com/wangkuiyi/gotorch\"")},
		"data/rand.go":             {Data: []byte("package data\nimport \"math/rand/v2\"\nfunc f() int { return rand.New(rand.NewPCG(1, 2)).IntN(3) }\nfunc g(rand struct{ X int }) int { return rand.X }")},
		"model/optim/sgd.go":       {Data: []byte("package optim\nimport _ \"time\"\nimport _ \"mp/ops\"")},
		"model/m.go":               {Data: []byte("package model\nimport (\n\"errors\"\n_ \"embed\"\n)\nvar e = errors.New(\"x\")\nvar t = []int{1}\n//go:embed a\nvar b []byte\nfunc f(t []int) { e := t[0]; t[0] = 1; e = 2; _ = e }")},
		"data/e.go":                {Data: []byte("package data\nimport \"mp/internal/badinput\"\nvar ErrData = badinput.New(\"x\")")},
		"run/web/w.go":             {Data: []byte("package web\nvar x = strings.HasSuffix(name, \".png\") || e.Text == \"\" || strings.Contains(e.Text, \"\\n\")")},
		"internal/legacytext/l.go": {Data: []byte("package legacytext\nvar x = strings.HasPrefix(j.Reason, \"saved for \")")},
		"data/d_test.go":           {Data: []byte("package data\nimport _ \"mp/ops\"")},
		"build/x/y.go":             {Data: []byte("package y\nimport \"C\"")},
		"deploy/t/go.mod":          {Data: []byte("module t\n")},
		"deploy/t/sub/t.go":        {Data: []byte("package sub\nimport \"C\"")},
		"worker/w.go":              {Data: []byte("package worker\nimport _ \"mp/allreduce/inproc\"\nimport _ \"mp/allreduce\"\nimport _ \"mp/ops\"")},
		"test/testcluster/t.go":    {Data: []byte("package testcluster\nimport _ \"mp/test/testutil\"")},
		"test/shared/s":            {Data: []byte("not Go")},
		"protocol/mppb/m.pb.go":    {Data: []byte("// Code generated by hand. DO NOT EDIT.\npackage mppb\nvar x int\nfunc init() { x = 1 }")},
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range findViolations(files) {
		t.Error(b)
	}
}
