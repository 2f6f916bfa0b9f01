package stored

import (
	"encoding/json"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"mp/internal/graphtext"
	"mp/internal/lists"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/job"
)

// completeLineages gives a run without a parent record the lineage that another run has recorded for the same
// checkpoint, so that a seed that is added after an upgrade joins its row. It does not modify the runs.
func completeLineages(runs []*Run) []*Run {
	parents := map[string][]ancestor{}  // by relation and hash
	teachers := map[string][]ancestor{} // by hash
	for _, r := range runs {
		if parent, ok := r.findAncestor(parentPath); ok && !parent.IsPartial {
			parents[parent.Relation+parent.SHA256] = selectBranch(r.ancestors, parentPath)
		}
		if _, ok := r.findAncestor(teacherPath); ok {
			teachers[r.Spec.TeacherSHA256] = selectBranch(r.ancestors, teacherPath)
		}
	}

	return lists.Map(runs, func(original *Run) *Run {
		r := *original
		parent, _ := r.findAncestor(parentPath)
		if known := parents[parent.Relation+parent.SHA256]; parent.IsPartial && known != nil {
			r.ancestors = slices.Concat(known, selectBranch(r.ancestors, teacherPath))
			r.Options = maps.Clone(r.Options)
			option := map[string]string{relationInit: "init", relationResume: earlierOptions}[parent.Relation]
			r.Options[option] = strings.Replace(r.Options[option], parent.describePoint(), known[0].describePoint(), 1)
		}
		if r.Options[teacherHash] != "" {
			r.setTeacher(teachers[r.Spec.TeacherSHA256])
		}
		return &r
	})
}

// rehashModels replaces the hashes of compressed graphs that release a38c6559 recorded for a run's ancestors. It can do
// so for the networks of the run, of its initial checkpoint and of its teacher.
func rehashModels(ancestors []ancestor, s Source, spec job.Spec) {
	if !slices.ContainsFunc(ancestors, func(a ancestor) bool { return a.Training.Options[modelHash] != "" }) {
		return
	}

	graphs := []string{spec.Graph}
	inputs := run.LocateInputs(s.Dir, spec)
	for _, path := range []string{inputs.Resume, inputs.Init, inputs.Teacher} {
		graphs = append(graphs, readInputGraph(s, path))
	}
	for _, graph := range graphs {
		released := hashText(graph)
		for _, a := range ancestors {
			if a.Training.Options[modelHash] == released {
				a.Training.Options[modelHash] = graphtext.Hash(graph)
			}
		}
	}
}

// dropUncomparedOptions removes the options that releases up to 4cec4eef recorded for ancestors, and tables do not compare.
func dropUncomparedOptions(ancestors []ancestor) {
	for _, a := range ancestors {
		for _, name := range []string{"class-aliases", "class-indices", "unbiased-sum"} {
			delete(a.Training.Options, name)
		}
	}
}

// readInputGraph returns the graph in the run's copy of a checkpoint, or "".
func readInputGraph(s Source, path string) string {
	name, err := filepath.Rel(s.Dir, path)
	if err != nil || rundir.KindOf(name) != rundir.Input {
		return ""
	}
	saved, err := checkpoint.ReadInputMeta(s.Files, name)
	var trained job.Spec
	if err != nil || json.Unmarshal(saved.Job, &trained) != nil {
		return ""
	}
	return trained.Graph
}
