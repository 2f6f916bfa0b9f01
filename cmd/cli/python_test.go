package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/run/job"
)

func TestAnOldPythonIsRefusedWithAdvice(t *testing.T) {
	for version, isOld := range map[string]bool{"3.9.18": true, "3.11.7": true, "3.12.0": false, "3.15.0rc1": false} {
		interpreter := filepath.Join(t.TempDir(), "python")
		if err := os.WriteFile(interpreter, []byte("#!/bin/sh\necho Python "+version), 0o755); err != nil {
			t.Fatal(err)
		}
		e := Env{Lookup: func(string) (string, bool) { return "", false }}
		_, err := e.FindPython(interpreter, nil)
		hasAdvice := errors.Is(err, job.ErrConfig) && strings.Contains(err.Error(), "MP_PYTHON")
		if isOld && !hasAdvice || !isOld && err != nil {
			t.Errorf("Python %s: got %v", version, err)
		}
	}
}

func TestEnvironmentFolderGetsItsInterpreterAsAdvice(t *testing.T) {
	folder := t.TempDir()
	e := Env{Lookup: func(name string) (string, bool) { return folder, name == "MP_PYTHON" }}
	_, err := e.FindPython("", []string{"torch"})
	if !errors.Is(err, job.ErrConfig) {
		t.Fatalf("got %v, want ErrConfig", err)
	}
	if want := folder + "/bin/python"; !strings.Contains(err.Error(), want) {
		t.Errorf("got %q, want it to name %s", err, want)
	}
}

func TestPipRequiresTheSamePython(t *testing.T) {
	project, err := os.ReadFile("../../pyproject.toml")
	if err != nil {
		t.Fatal(err)
	}
	if want := fmt.Sprintf(`requires-python = ">=3.%d"`, oldestPythonMinor); !strings.Contains(string(project), want) {
		t.Errorf("pyproject.toml lacks %s", want)
	}
}
