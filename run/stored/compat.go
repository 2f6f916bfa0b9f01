package stored

import (
	"maps"
	"slices"
	"strings"

	"mp/internal/lists"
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
