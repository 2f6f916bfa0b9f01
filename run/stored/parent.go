package stored

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/internal/lists"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/job"
)

// The values of Parent.Relation, which are the options that name a parent.
const (
	relationResume  = "resume"
	relationInit    = "init"
	relationTeacher = "teacher"
)

// The elements of Parent.Path.
const (
	parentPath  = "parent"
	teacherPath = "teacher"
)

// Parent is a checkpoint of another run, from which a run or one of its ancestors started or learned.
type Parent struct {
	Path     string `json:"path"`     // such as parent, parent.parent or teacher; the prefix of its options in a table
	Run      string `json:"run"`      // the name of its directory, or else its --name; may be empty
	Relation string `json:"relation"` // resume, init or teacher
	// Weights is best or last if validation chose the checkpoint, so that its update differs between seeds.
	Weights string            `json:"weights"`
	Epoch   int               `json:"epoch"`
	Update  int               `json:"update"`
	Seed    uint64            `json:"seed"`
	SHA256  string            `json:"sha256"`  // of the model's tensors
	Options map[string]string `json:"options"` // those that the user chose
}

// String returns text such as "resumed from update 3 of first (seed 0; model resnet8, epochs 2)".
func (p Parent) String() string {
	verb := map[string]string{relationResume: "resumed", relationInit: "initialized", relationTeacher: "distilled"}[p.Relation]
	options := Values(p.Options)
	return fmt.Sprintf("%s from %s of %s (seed %d; %s)",
		verb, p.describePoint(), cmp.Or(p.Run, otherRun), p.Seed, options.Describe(options.listOptionNames()))
}

// describePoint is equal for the corresponding checkpoints of two seeds.
func (p Parent) describePoint() string {
	if p.Weights != "" {
		return "the " + p.Weights + " epoch"
	}
	return fmt.Sprintf("update %d", p.Update)
}

// ancestor is a Parent with the training that led to it.
type ancestor struct {
	Parent
	Training stage `json:"training"`
	// IsPartial means that only the checkpoint was available, which has no hashes of the inputs and no earlier options.
	IsPartial bool `json:"partial,omitempty"`
}

// Parents returns the run's parent, then that run's ancestors, and likewise its teacher.
func (r *Run) Parents() []Parent {
	return lists.Map(r.ancestors, func(a ancestor) Parent { return a.Parent })
}

// listSeeds returns the seeds of the run and of its ancestors. Runs of a group are duplicates only if all are equal.
func (r *Run) listSeeds() []uint64 {
	inherited := lists.Map(r.ancestors, func(a ancestor) uint64 { return a.Seed })
	return append([]uint64{r.Spec.Seed}, inherited...)
}

// listStages returns the training of the run and of its ancestors.
func (r *Run) listStages() []stage {
	own := stage{Spec: r.Spec, Options: r.Options, Content: r.content}
	inherited := lists.Map(r.ancestors, func(a ancestor) stage {
		a.Training.prefix = a.Path + "."
		return a.Training
	})
	return append([]stage{own}, inherited...)
}

func (r *Run) findAncestor(path string) (ancestor, bool) {
	branch := selectBranch(r.ancestors, path)
	if len(branch) == 0 {
		return ancestor{}, false
	}
	return branch[0], true
}

// selectBranch returns the run's parent or teacher, followed by its ancestors.
func selectBranch(all []ancestor, path string) []ancestor {
	return slices.DeleteFunc(slices.Clone(all), func(a ancestor) bool { return !strings.HasPrefix(a.Path, path) })
}

func newAncestor(relation string, saved checkpoint.InputMeta, training stage) ancestor {
	p := Parent{
		Path: findPath(relation), Run: training.Spec.Name, Relation: relation, Epoch: saved.Epoch, Update: saved.Step,
		Seed: training.Spec.Seed, SHA256: saved.Digest, Options: training.listChosen(),
	}
	return ancestor{Parent: p, Training: training}
}

func findPath(relation string) string {
	if relation == relationTeacher {
		return teacherPath
	}
	return parentPath
}

func findRelation(child job.Spec) string {
	if child.Resume != "" {
		return relationResume
	}
	return relationInit
}

// readAncestors sets r.ancestors from the run's record, or else from its copy of the initial checkpoint.
func (r *Run) readAncestors(s Source, spec job.Spec) {
	record, err := readParentRecord(s.Files)
	if err != nil {
		r.Notes = append(r.Notes, "the record of its parent is not used: "+err.Error())
	}

	rehashModels(record.Ancestors, s, spec)
	dropUncomparedOptions(record.Ancestors)
	r.ancestors = selectBranch(record.Ancestors, parentPath)
	if len(r.ancestors) == 0 {
		r.ancestors = r.deriveAncestors(s, spec)
	}
	if record.TeacherSHA256 == r.Spec.TeacherSHA256 { // a resume may have replaced the teacher
		r.setTeacher(selectBranch(record.Ancestors, teacherPath))
	}
	if slices.ContainsFunc(r.ancestors, func(a ancestor) bool { return a.IsPartial }) {
		r.Notes = append(r.Notes, "a parent is known only by the options in its checkpoint, so its dataset and initial weights are compared by their paths")
	}
}

// setTeacher identifies the teacher by its training instead of its weights, unless branch is empty.
func (r *Run) setTeacher(branch []ancestor) {
	if len(branch) == 0 {
		return
	}
	r.ancestors = slices.Concat(r.ancestors, branch)
	r.Options = r.Options.Without(teacherHash)
	r.Options["teacher"] = otherRun + " at " + branch[0].describePoint()
}

// deriveAncestors reads the parent from the run's copy of its checkpoint. It returns nil if that has no job.
func (r *Run) deriveAncestors(s Source, spec job.Spec) []ancestor {
	stored := run.LocateInputs(s.Dir, spec)
	name, err := filepath.Rel(s.Dir, cmp.Or(stored.Resume, stored.Init))
	if err != nil || !rundir.DescribesParent(name) {
		return nil
	}
	saved, err := checkpoint.ReadInputMeta(s.Files, name)
	if err != nil {
		return nil
	}
	var trained job.Spec
	if json.Unmarshal(saved.Job, &trained) != nil || trained.BatchSize == 0 {
		return nil
	}

	training := newStage(trained)
	if trained.Data == r.Spec.Data && trained.ExtraData == r.Spec.ExtraData && trained.SamePacking(r.Spec) {
		for _, name := range append(namesByHash()[dataHash], dataHash) {
			training.Options[name] = r.Options[name]
		}
	}
	if trained.Pretrained != "" {
		delete(training.Options, "init")
	}
	// Uploaded checkpoints of different runs have the same path.
	hasUnknownOrigin := trained.Resume != "" || path.Base(trained.Init) == checkpoint.ManifestFile
	if hasUnknownOrigin {
		training.Options[weightsHash] = saved.Digest
	}

	a := newAncestor(findRelation(spec), saved, training)
	a.IsPartial = true
	if !saved.IsResumable {
		a.Weights = checkpoint.WeightsBest
	}
	return []ancestor{a}
}

// setOrigin sets the options that describe from which weights the run started. phases may be empty.
func (r *Run) setOrigin(s Source, spec job.Spec, phases []phase) {
	r.readAncestors(s, spec)
	history := describeEarlierPhases(phases)
	continuesOther := len(phases) > 0 && phases[0].from > 0 && phases[0].Spec.Resume != ""
	parent, hasParent := r.findAncestor(parentPath)

	switch {
	case parent.Relation == relationInit:
		r.Options["init"] = otherRun + " at " + parent.describePoint()
	case hasParent:
		history = slices.Insert(history, 0, otherRun+" until "+parent.describePoint())
	case continuesOther:
		history = slices.Insert(history, 0, fmt.Sprintf("%s until update %d", otherRun, phases[0].from))
		r.Options[resumeHash] = cmp.Or(phases[0].fromHash, s.Inputs[spec.Resume], hashText(phases[0].Spec.Resume))
		r.Notes = append(r.Notes, "it continues another run whose options are unknown, so it is averaged only with runs from the same checkpoint")
	case spec.Pretrained != "": // it includes the commit
		delete(r.Options, "init")
	case spec.Init != "":
		r.Options[initHash] = cmp.Or(s.Inputs[spec.Init], hashInitialWeights(s, spec))
	}
	r.Options[earlierOptions] = strings.Join(history, "; ")
}

// DescribeEarlierTraining returns text such as "lr 0.1 until update 500" if the run's options did not train it from the
// first update, and otherwise "".
func (r *Run) DescribeEarlierTraining() string { return r.Options[earlierOptions] }

// FindExportedWeights names the exported network with whose weights the run's first stage started. It returns "" if the
// seed chose them, or if they are those of a pretrained model.
func (r *Run) FindExportedWeights() string {
	var first stage
	for _, s := range r.listStages() {
		if !strings.Contains(s.prefix, teacherPath) {
			first = s
		}
	}
	if !job.IsExported(first.Spec.Model) || first.Spec.InitBySeed || first.Options["init"] == "" {
		return ""
	}
	return cmp.Or(first.Options[initHash], first.Options["init"])
}

// ParentSHA256 identifies the checkpoint from which the run started. It is empty without a parent.
func (r *Run) ParentSHA256() string {
	parent, _ := r.findAncestor(parentPath)
	return parent.SHA256
}
