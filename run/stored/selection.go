package stored

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"mp/internal/badinput"
	"mp/internal/fspath"
	"mp/internal/glob"
	"mp/internal/lists"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/result"
)

// Match returns the candidates that selector names: by one of their names, by a shell pattern for it, or as the
// grid whose runs are named SELECTOR--LABELS.
func Match[T any](selector string, candidates []T, names func(T) []string) []T {
	return slices.DeleteFunc(slices.Clone(candidates), func(c T) bool {
		return !slices.ContainsFunc(names(c), func(name string) bool { return MatchesName(selector, name) })
	})
}

func MatchesName(selector, name string) bool {
	if name == "" {
		return false
	}
	matches, _ := path.Match(selector, name) // a malformed pattern matches nothing
	return matches || name == selector || strings.HasPrefix(name, selector+"--")
}

// ReadLocal reads the runs and the outputs of attacks that selectors name. A selector is the path of a run, of a
// folder of runs or of an output, a pattern for such paths, or what Match accepts for the runs in parent. Without
// a selector of runs, it reads all those in parent.
func ReadLocal(parent string, selectors []string) (runs []*Run, outputs []Attack, err error) {
	named := sync.OnceValue(func() []run.Run { return lists.Map(listRunDirs(parent), run.Describe) })
	var dirs []string
	for _, selector := range selectors {
		found, attacks, err := findByPath(selector)
		if err != nil {
			return nil, nil, err
		}
		if len(found) == 0 {
			matches := Match(selector, named(), func(r run.Run) []string { return []string{r.Name, result.TrimGridID(r.Name), filepath.Base(r.Dir)} })
			found = lists.Map(matches, func(r run.Run) string { return r.Dir })
		}
		if len(found)+len(attacks) == 0 {
			return nil, nil, badinput.New(fmt.Sprintf("%q matches no run or grid in %s; `mp runs` lists runs, and --coordinator selects a cluster's", selector, parent))
		}
		dirs = append(dirs, found...)
		outputs = append(outputs, attacks...)
	}

	if len(dirs) == 0 {
		dirs = listRunDirs(parent)
	}
	if len(dirs) == 0 {
		return nil, nil, badinput.New("no runs in " + parent + ": pass their directories, --runs or --coordinator")
	}

	distinct := lists.GroupBy(dirs, fspath.Resolve)
	runs = make([]*Run, len(distinct))
	var readers errgroup.Group
	readers.SetLimit(runtime.GOMAXPROCS(0))
	for i, same := range distinct {
		readers.Go(func() error {
			runs[i] = Read(Source{Name: same[0], Dir: same[0]})
			return nil
		})
	}
	return runs, outputs, readers.Wait()
}

func findByPath(selector string) (dirs []string, outputs []Attack, err error) {
	paths := []string{filepath.Clean(selector)}
	if !fspath.Exists(selector) {
		if !strings.ContainsRune(selector, filepath.Separator) {
			return nil, nil, nil
		}
		paths, _ = glob.In(filepath.Dir(paths[0]), filepath.Base(paths[0])) // a malformed pattern matches nothing
	}
	for _, p := range paths {
		switch {
		case isRunDir(p):
			dirs = append(dirs, p)
		case fspath.Exists(filepath.Join(p, result.AttackFile)):
			attacks, err := readAttackOutput(p)
			if err != nil {
				return nil, nil, badinput.New(fmt.Sprintf("read the attack in %s: %v; repeat the attack", p, err))
			}
			outputs = append(outputs, attacks...)
		default:
			dirs = append(dirs, listRunDirs(p)...)
		}
	}
	return dirs, outputs, nil
}

// isRunDir also accepts a run that has lost its job file, so that the table reports it.
func isRunDir(dir string) bool {
	return rundir.Is(dir) || fspath.Exists(filepath.Join(dir, rundir.EventsFile))
}

func listRunDirs(parent string) (dirs []string) {
	entries, _ := os.ReadDir(parent) // a missing directory has no runs
	for _, entry := range entries {
		if dir := filepath.Join(parent, entry.Name()); !strings.HasPrefix(entry.Name(), ".") && isRunDir(dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// readAttackOutput reads a folder that `mp attack --out` wrote.
func readAttackOutput(folder string) ([]Attack, error) {
	record, err := result.ReadOutput(os.DirFS(folder), result.AttackFile)
	if err != nil {
		return nil, err
	}
	return ListAttacks(record)
}
