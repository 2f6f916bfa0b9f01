package method

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mp/internal/bounded"
	"mp/internal/fspath"
	"mp/internal/tempdir"
)

// RunPython runs a module of mp_trainer in an interpreter that has the given packages.
type RunPython func(ctx context.Context, packages []string, module string, args ...string) error

// Source names a Python function, or a file from mp_trainer.export_method.
type Source struct {
	Kind           Kind
	Path, Function string // Function is empty for an exported file, and Path for a built-in function

	// For tracing. An attack or a loss skips the hyperparameters that it lacks, since a command can have several functions.
	Hyperparameters map[string]string
	Optional        []string // the hyperparameters that a training method may lack
	Sizes           Sizes
	IsTrial         bool // the sizes are not known yet: Load returns nil if the function may need them
}

// Load traces the function, which executes its file, or reads the exported file.
func (src Source) Load(ctx context.Context, python RunPython) (*Method, error) {
	path := src.Path
	if src.Function != "" {
		dir, err := tempdir.New("method")
		if err != nil {
			return nil, err
		}
		defer os.RemoveAll(dir)
		path = filepath.Join(dir, "method.json")
		if err := src.trace(ctx, python, path); err != nil {
			return nil, err
		}
		if src.IsTrial && !fspath.Exists(path) {
			return nil, nil
		}
	}
	text, err := bounded.ReadFile(path, MaxFileBytes)
	if err != nil {
		return nil, fmt.Errorf("%w: %w; expected FILE.py:NAME, or a file written by mp_trainer.export_method", src.Kind.errInvalid(), err)
	}
	m, err := src.Kind.Read(string(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", src.Path, err)
	}
	return m, nil
}

// trace runs mp_trainer.methodexport, which writes the file output.
func (src Source) trace(ctx context.Context, python RunPython, output string) error {
	output, err1 := filepath.Abs(output)
	directory, err2 := os.Getwd()
	request, err3 := json.Marshal(map[string]any{
		"source": src.Path, "name": src.Function, "kind": src.Kind, "hyperparameters": src.Hyperparameters, "sizes": src.Sizes,
		"output": output, "directory": directory, "trial": src.IsTrial, "optional": src.Optional,
	})
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	return python(ctx, []string{"torch", "numpy", "safetensors"}, "methodexport", string(request))
}

// FormatHyperparameters lists the hyperparameters by name, as in "beta=3.0, steps=10".
func (m *Method) FormatHyperparameters() string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(m.Hyperparameters)) {
		pairs = append(pairs, name+"="+m.Hyperparameters[name])
	}
	return strings.Join(pairs, ", ")
}
