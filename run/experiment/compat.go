package experiment

import (
	"maps"
	"slices"
	"strings"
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
			teachers[r.spec.TeacherSHA256] = selectBranch(r.ancestors, teacherPath)
		}
	}

	return collect(runs, func(original *Run) *Run {
		r := *original
		parent, _ := r.findAncestor(parentPath)
		if known := parents[parent.Relation+parent.SHA256]; parent.IsPartial && known != nil {
			r.ancestors = slices.Concat(known, selectBranch(r.ancestors, teacherPath))
			r.options = maps.Clone(r.options)
			option := map[string]string{relationInit: "init", relationResume: earlierOptions}[parent.Relation]
			r.options[option] = strings.Replace(r.options[option], parent.describePoint(), known[0].describePoint(), 1)
		}
		if r.options[teacherHash] != "" {
			r.setTeacher(teachers[r.spec.TeacherSHA256])
		}
		return &r
	})
}
