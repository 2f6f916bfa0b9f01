package train

import (
	"context"
	"errors"
	"path/filepath"

	"mp/internal/badinput"
	"mp/internal/fspath"
	"mp/internal/rundir"
	"mp/run/checkpoint"
)

// ErrNoInput is wrapped by the error of Env.LocalPath for a checkpoint that was not submitted with the job.
var ErrNoInput = badinput.New("it was not submitted with the job")

// readCarriedBest returns the epoch and weights of the best checkpoint that was submitted with the
// resumed one. It returns nil if there is none.
func readCarriedBest(ctx context.Context, env *Env, resumed string) (_ *Best, err error) {
	if filepath.Base(resumed) != checkpoint.ManifestFile {
		return nil, nil
	}
	path := rundir.CarriedBest(resumed)
	if env.LocalPath != nil {
		path, err = env.LocalPath(ctx, path)
	}
	isMissing := err == nil && !fspath.Exists(path)
	if errors.Is(err, ErrNoInput) || isMissing {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	file, err := checkpoint.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return &Best{Epoch: file.Meta.Epoch, Weights: env.Spool.Copy(file.Model)}, nil
}
