// Package reporting evaluates runs and writes their report, tables and bundle, a zip archive for
// submission, with package report. Start reading at Write.
package reporting

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mp/app/eval"
	"mp/app/eval/analysis"
	"mp/data"
	"mp/internal/fspath"
	"mp/internal/outputs"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/report"
)

// Options select the runs of a report, how they are evaluated, and the files to write.
type Options struct {
	eval.Options
	Runs           []string
	Dataset        string // empty: each run's own
	NoCompute      bool   // use only cached evaluations
	Images         int    // 0: all
	Batch, Threads int

	Text   string // Markdown file with the title, authors and discussion; may be empty
	Out    string // empty: in the run, or a new directory for several runs
	Bundle string // path of a .zip; may be empty
	Code   string // source directory for Bundle; empty: the working directory, if it has a go.mod

	Machine   []report.Fact
	Host      func() (eval.Host, error) // called only for runs that are evaluated
	OnSkipped func(name, reason string) // reports a file that is left out of Bundle
}

// Result describes a written report.
type Result struct {
	HTML    string   `json:"html"`
	PDF     string   `json:"pdf"`
	Bundle  string   `json:"bundle,omitempty"`
	Tables  []string `json:"tables"` // the same results as CSV files
	Runs    []Run    `json:"runs"`
	Missing []string `json:"missing"` // sections that could not be generated, with instructions
	Remarks []string `json:"remarks"` // problems in the runs' files and in the text

	Unreadable error `json:"-"` // for paths that are not runs; the report covers the others
}

// Run holds the main results of one run.
type Run struct {
	Name string `json:"name"`
	Path string `json:"path"`
	report.Summary
}

// Write evaluates the runs where their cached results are outdated, and writes the report.
func Write(ctx context.Context, o Options) (Result, error) {
	if o.Code == "" && fspath.Exists("go.mod") {
		o.Code = "."
	}
	if err := o.validate(); err != nil {
		return Result{}, err
	}
	if err := eval.PrepareOutFile(ctx, "bundle", o.Bundle, outputs.Kind{Name: "a report's bundle", Matches: isBundle}); err != nil {
		return Result{}, err
	}

	if err := o.listPlannedParts().Check(ctx, "--out", o.outputDir(time.Now())); err != nil {
		return Result{}, err
	}

	request, err := o.buildRequest(ctx)
	if err != nil {
		return Result{}, err
	}
	document, runs, unreadable := report.Make(request)
	if document == nil {
		return Result{}, unreadable
	}

	out := o.outputDir(request.Created)
	if unreadable != nil && o.lacksRun() && o.replacesFiles(out) {
		return Result{}, fmt.Errorf("%w; the earlier report is unchanged", unreadable)
	}
	if err := rundir.MkdirAll(out); err != nil {
		return Result{}, fmt.Errorf("create the report directory: %w; choose another with --out", err)
	}
	result := Result{
		HTML:       filepath.Join(out, htmlFile),
		PDF:        filepath.Join(out, pdfFile),
		Bundle:     o.Bundle,
		Runs:       []Run{},
		Missing:    append([]string{}, document.Missing...),
		Remarks:    []string{},
		Unreadable: unreadable,
	}

	for _, run := range runs {
		result.Runs = append(result.Runs, Run{run.Name, run.Directory, run.Summary()})
		result.Remarks = append(result.Remarks, run.Warnings...)
	}
	result.Remarks = append(result.Remarks, request.Text.Remarks...)
	result.Remarks = append(result.Remarks, document.Remarks...)
	if o.Bundle != "" && o.Code == "" {
		result.Remarks = append(result.Remarks, "The bundle has no code/: add your source with `--code DIR`.")
	}

	if result.Tables, err = o.writeFiles(ctx, out, document, runs); err != nil {
		return Result{}, err
	}

	if o.Bundle != "" {
		err = o.writeBundle(request)
	}
	return result, err
}

// lacksRun reports whether a path in o.Runs does not exist, as after a typing error.
func (o Options) lacksRun() bool {
	return slices.ContainsFunc(o.Runs, func(dir string) bool { return !fspath.Exists(dir) })
}

// replacesFiles reports whether the bundle, or a report in out, exists.
func (o Options) replacesFiles(out string) bool {
	return fspath.Exists(filepath.Join(out, pdfFile)) || o.Bundle != "" && fspath.Exists(o.Bundle)
}

// validate rejects invalid options before anything is opened.
func (o Options) validate() error {
	switch {
	case len(o.Runs) == 0:
		return eval.Invalid("no run given: pass one or more run directories; `mp runs` lists them")
	case o.Images < 0 || o.Batch < 1 || o.Threads < 0:
		return eval.Invalid("--images %d, --batch-size %d, --threads %d: the batch size must be at least 1, and no value may be negative",
			o.Images, o.Batch, o.Threads)
	case o.Bundle != "" && !strings.HasSuffix(o.Bundle, ".zip"):
		return eval.Invalid("--bundle %s: the name must end in .zip", o.Bundle)
	case o.Bundle != "" && o.Code != "" && !fspath.Exists(o.Code):
		return eval.Invalid("--code %s: no such directory", o.Code)
	case o.Bundle != "" && o.Code != "" && !report.HasSource(os.DirFS(o.Code)):
		return eval.Invalid("--code %s contains no source files: pass the directory of your program or model, or remove --code", o.Code)
	case !slices.Contains([]string{"", checkpoint.WeightsBest, checkpoint.WeightsLast}, o.Weights):
		return eval.Invalid("--weights %q: must be %s or %s", o.Weights, checkpoint.WeightsBest, checkpoint.WeightsLast)
	case o.NoCompute && (o.Weights != "" || o.Size != 0 || o.Split != ""):
		return eval.Invalid("--no-compute uses cached results: remove --weights, --val-size and --split")
	}

	if err := o.Options.Validate(); err != nil {
		return err
	}
	return eval.CheckOut(o.Out)
}

// buildRequest evaluates the runs and returns the input of the report.
func (o Options) buildRequest(ctx context.Context) (report.Request, error) {
	for _, dir := range o.Runs { // check all runs before writing into any
		if err := checkpoint.CheckRunVersion(dir); errors.Is(err, checkpoint.ErrRunVersion) {
			return report.Request{}, err
		}
	}
	r := report.Request{Created: time.Now(), Machine: o.Machine, Dataset: o.Dataset, Flags: o.listFlags()}
	if o.Text != "" {
		var err error
		if r.Text, err = report.ReadText(o.Text); err != nil {
			return report.Request{}, err
		}
	}

	for i, dir := range o.Runs {
		if slices.ContainsFunc(o.Runs[:i], func(earlier string) bool { return fspath.Resolve(earlier) == fspath.Resolve(dir) }) {
			continue
		}
		in := report.Input{Directory: filepath.Clean(dir)}
		if err := o.evaluateRun(ctx, &in); err != nil {
			return report.Request{}, err
		}
		r.Runs = append(r.Runs, in)
	}
	return r, nil
}

// evaluateRun adds a run's command line to in, and evaluates its model. A failed
// evaluation becomes a remark in the report. It returns only errors that must stop the command.
func (o Options) evaluateRun(ctx context.Context, in *report.Input) error {
	path := filepath.Join(in.Directory, rundir.JobFile)
	if !fspath.Exists(path) {
		return nil
	}

	spec, err := run.Spec(in.Directory)
	if err != nil {
		in.Warnings = append(in.Warnings, fmt.Sprintf("The model was not evaluated: %v.", err))
		return nil
	}

	if spec.Orientation == "" {
		spec.Orientation = findImplicitOrientation(in.Directory)
	}
	in.Command = TrainCommand(spec)
	if o.NoCompute {
		return nil
	}

	host, err := o.Host()
	if err != nil {
		return err
	}
	o.Data = []string{cmp.Or(o.Dataset, run.LocateDataset(in.Directory, spec.Data))}
	err = analysis.Update(ctx, host, analysis.Config{Options: o.Options, Run: in.Directory, Images: o.Images, Batch: o.Batch})
	if err != nil && !errors.Is(err, checkpoint.ErrFormat) {
		if errors.Is(err, data.ErrData) || !fspath.Exists(o.Data[0]) {
			err = fmt.Errorf("%w; use --data to specify the dataset", err)
		}
	}

	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		in.Warnings = append(in.Warnings, fmt.Sprintf("The model was not evaluated: %v.", err))
	}
	return nil
}
