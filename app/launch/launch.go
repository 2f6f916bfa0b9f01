// Package launch turns a request for a training job into a Plan. `mp train`, `mp submit` and
// --dry-run share its main stages: resolve the options (resolve.go), choose devices (devices.go),
// open the dataset (dataset.go), embed a training method (method.go) and run preflight checks
// (preflight.go). It reads no flags and no environment variables; a Host supplies what depends on
// them. Start reading at Prepare.
package launch

import (
	"context"
	"fmt"
	"io"
	"sync"

	"mp/data/layout"
	"mp/data/pack"
	"mp/model/hub"
	"mp/protocol/mppb"
	"mp/run/job"
)

// Request is what the user specified. Flags override JobFiles, which override the options of a
// resumed run or checkpoint. The model's file, the dataset, the devices and the recipe fill in the rest.
type Request struct {
	Data     string   // the argument DATA; may be empty
	JobFiles []string // later ones override earlier ones; the caller expands a grid in them into Flags
	Flags    Flags

	// FindRun returns the path of the run that an option's value in a job file names, or else the value. It may be nil.
	FindRun func(option, value string) (string, error)
	// ParsedFiles lets the requests of a grid parse their JobFiles once. It may be nil.
	ParsedFiles *sync.Map
	// ListGridJobs returns the existing jobs of the request's grid. It is nil without a grid.
	ListGridJobs func() ([]job.Spec, error)

	// Exactly one of these is set.
	Local   *Local
	Cluster *Cluster
}

// Flags are the job options that the command line and MP_* variables set.
type Flags struct {
	Values job.Spec        // zero, except for the options in Set
	Set    map[string]bool // by option name

	Variables map[string]string // the MP_* variable of each option that one has set

	// Hyperparameters add up, so the flag hides neither their variable nor an earlier empty value.
	EnvHyperparameters      string
	DiscardsHyperparameters bool
}

// Local requests workers on this machine.
type Local struct {
	Workers   int    // number of CPU workers; 0 chooses automatically
	GPUs      string // "all" or indices; empty chooses automatically
	AllReduce string
	Runs      string // parent of run directories
	DryRun    bool
	// KeepFailed keeps a run that fails before its first update, so that a table can list it.
	KeepFailed bool
	// MayRestart means that the caller prepares the job again after an OutdatedError, so training need not wait
	// for the comparison of the packs with their images.
	MayRestart bool
}

// Cluster requests workers from a coordinator.
type Cluster struct {
	MinWorkers, MaxWorkers int // 0 leaves them to the coordinator
	Priority               int32
	MixedDevices           bool // allow GPUs of different types in one job
	NoUpload               bool // the workers get the packs from elsewhere
	DryRun                 bool
}

// Host is the machine and the terminal on which a job is prepared.
type Host struct {
	Out      io.Writer // notes for the user
	Warnings io.Writer
	Version  string

	// Machine detects the devices.
	Machine func() Machine
	// FindPacks locates a dataset's images and packs without opening a pack.
	FindPacks func(ctx context.Context, dir string, o PackOptions) (pack.Packs, error)
	// FetchModel downloads and converts a model from the Hugging Face Hub.
	FetchModel func(ctx context.Context, name string, size int) (hub.Model, error)
	// RunPython runs a module of mp_trainer in an interpreter that has the given packages.
	RunPython func(ctx context.Context, packages []string, module string, args ...string) error
	// RestoreRun restores a run from remote checkpoint copies under runs, and returns its directory.
	RestoreRun func(ctx context.Context, url, runs string) (string, error)
	// OnImagesFound is called with a dataset's layout before it is packed. It may be nil.
	OnImagesFound func(dir string, root *layout.Root)
}

// warn prints a warning, unless text is empty.
func (h Host) warn(text string) {
	if text != "" {
		fmt.Fprintln(h.Warnings, "warning:", text)
	}
}

// Plan is a job that is ready to start. Nothing modifies it after Prepare. Close Data when done.
type Plan struct {
	Request Request
	Spec    job.Spec // resolved and valid
	Sources job.Sources

	// Explicit has the values that the user or the resumed run specified, and zero elsewhere.
	Explicit job.Spec
	// ExplicitNames names the explicit options, including those that were set to zero.
	ExplicitNames []string

	Devices Devices  // of a local job
	Open    []string // of a cluster job: the options that the coordinator chooses, except shards

	Data      pack.Dataset  // zero if a cluster job's dataset is not on this machine
	DataID    *mppb.Dataset // the hashes and sizes of the packs; nil if the job trains on the dataset of its first worker
	PacksOnly bool          // the dataset has no image files, or others than those in Data
	LeftOut   int           // images that are in no split

	listed *listedDataset // replaces Data in the dry run of a large dataset

	Notes []string // messages about automatic choices

	previous *previousRun // nil unless --resume names a run, or a checkpoint with a job

	replacedBestEpoch int       // of the best checkpoint that a new method is going to replace; 0: none
	warnings          io.Writer // see Host.Warnings
}

// Prepare runs the stages. It may download a model and write packs, but creates no run.
func Prepare(ctx context.Context, host Host, r Request) (Plan, error) {
	b := builder{Plan: Plan{Request: r, warnings: host.Warnings}, host: host}
	for _, stage := range []struct {
		run    func(context.Context) error
		source string // of the options that it changes; empty if it records that itself, or changes only hidden ones
	}{
		{b.resolveOptions, ""},
		{b.chooseDevices, sourceDevices},
		{b.openDataset, sourceDataset},
		{b.groupHeldOutImages, ""},
		{b.revisitDevices, sourceDevices},
		{b.inspectInit, ""},
		{b.resolveMethod, sourceMethod},
		{b.chooseMethodStart, ""},
		{b.checkSelection, ""},
		{b.preflight, ""},
		{b.markPacksUsed, ""},
	} {
		before := b.Spec
		if err := stage.run(ctx); err != nil {
			b.Data.Close()
			return Plan{}, err
		}
		b.recordStage(before, stage.source)
	}
	b.recordOpenOptions()
	return b.Plan, nil
}

// builder is a Plan under construction.
type builder struct {
	Plan
	host          Host
	openGPULayers bool // the devices decide --gpu-layers
	plannedBatch  int  // the batch size for which the devices were chosen
	isRepacking   bool // Spec has the resolved packing options of an existing job

	hasOtherDataset bool              // the job resumes a run on other images than its own
	groups          map[string]uint64 // see layout.Root.Groups

	jobFiles     []jobFile
	named        map[string]bool // the options of flags, variables and job files, except those that a run wrote
	repeatedFile string          // the last of the job files that a run wrote; may be empty
}

// addNote adds a note, unless text is empty.
func (b *builder) addNote(text string) {
	if text != "" {
		b.Notes = append(b.Notes, text)
	}
}

// resumesInPlace reports whether the job continues in the directory of a previous run, as a resumed
// local job does, unless --resume names a checkpoint.
func (p Plan) resumesInPlace() bool {
	return p.previous != nil && p.previous.checkpoint == nil && p.Request.Local != nil
}
