package hub

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"mp/internal/transfer"
	"mp/run/checkpoint"
)

const (
	indexSuffix = ".index.json" // of the file that maps the names of tensors to their shards
	maxShards   = 1000

	timmWrapperPrefix = "timm_model." // of the tensors in transformers' timm_wrapper
)

// findWeights returns the paths of a model's weights: one file, or all its shards. named is the file that the
// configuration names, if any.
func findWeights(find findFunc, named string) ([]string, error) {
	candidates := []string{weightsFile, weightsFile + indexSuffix, pickleFile, pickleFile + indexSuffix}
	if named != "" {
		candidates = []string{named}
		if !isFileName(named) {
			return nil, fmt.Errorf("%w: transformers_weights is %q, expected a file next to %s", ErrModel, named, ConfigFile)
		}
	}
	path, err := find(candidates...)
	if err != nil || !strings.HasSuffix(path, indexSuffix) {
		return []string{path}, err
	}

	var index struct {
		Shards map[string]string `json:"weight_map"`
	}
	if err := readJSON(path, &index); err != nil {
		return nil, err
	}
	shards := slices.Compact(slices.Sorted(maps.Values(index.Shards)))
	if len(shards) == 0 || len(shards) > maxShards {
		return nil, fmt.Errorf("%w: %s lists %d shards, expected 1 to %d", ErrModel, filepath.Base(path), len(shards), maxShards)
	}
	for i, name := range shards {
		if !isFileName(name) {
			return nil, fmt.Errorf("%w: %s lists the shard %q, expected a file next to it", ErrModel, filepath.Base(path), name)
		}
		if shards[i], err = find(name); err != nil {
			return nil, fmt.Errorf("shard %d of %d: %w", i+1, len(shards), err)
		}
	}
	return shards, nil
}

// isFileName reports whether a name from a model's files is safe as the last part of a path and of a URL.
func isFileName(name string) bool {
	return name != "" && name[0] != '.' && !strings.ContainsAny(name, "/\\?#%\x00")
}

// readWeights returns the tensors of all shards in name order.
func (s source) readWeights() (tensors []checkpoint.Tensor, err error) {
	for _, path := range s.weights {
		state, err := checkpoint.Read(path)
		if err != nil {
			return nil, err
		}
		tensors = append(tensors, state.Model...)
	}
	for i := range tensors {
		tensors[i].Name = strings.TrimPrefix(tensors[i].Name, timmWrapperPrefix)
	}
	slices.SortFunc(tensors, func(a, b checkpoint.Tensor) int { return cmp.Compare(a.Name, b.Name) })
	return tensors, nil
}

// hashWeights returns the SHA-256 of each file of weights, separated by commas.
func (s source) hashWeights(ctx context.Context) (string, error) {
	sums := make([]string, len(s.weights))
	for i, path := range s.weights {
		var err error
		if _, sums[i], err = transfer.SumFile(ctx, path); err != nil {
			return "", err
		}
	}
	return strings.Join(sums, ","), nil
}
