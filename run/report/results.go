package report

import (
	"bytes"
	"errors"
	"fmt"
	"image"
	_ "image/jpeg" // report images are JPEG or PNG
	_ "image/png"
	"maps"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"mp/internal/bounded"
	"mp/internal/glob"
	"mp/internal/rundir"
	"mp/run/result"
)

// attackRow is a row of `mp attack --json`. Its settings are untyped, because they differ between versions.
type attackRow struct {
	result.AttackRow
	Warnings []string       `json:"warnings"`
	Settings map[string]any `json:"settings,omitempty"` // all other settings that affect the results

	combined []attackRow // the attacks of a worst case; see worstcase.go
}

// modelSettings are the settings that may differ between comparable results of two models.
var modelSettings = []string{"checkpoint_sha256", "weights", "averaged", "epoch", "mean", "std", "resize", "interpolation", "warnings",
	"eps_size", "original_size", "enlarged_images"} // These three follow from size, original_pixels and the images.

// differingSettings returns the names of the settings that make two results of the same attack
// incomparable.
func (a attackRow) differingSettings(b attackRow) []string {
	names := map[string]bool{}
	for _, s := range []map[string]any{a.Settings, b.Settings} {
		for name := range s {
			if !slices.Contains(modelSettings, name) && !reflect.DeepEqual(a.Settings[name], b.Settings[name]) {
				names[strings.ReplaceAll(name, "_", " ")] = true
			}
		}
	}
	names["steps"], names["number of images"] = a.Steps != b.Steps, a.Images != b.Images
	names["attacked checkpoint"] = a.Checkpoint != "" || b.Checkpoint != "" // it may be of another run
	for i := range min(len(a.combined), len(b.combined)) {
		for _, name := range a.combined[i].differingSettings(b.combined[i]) {
			names[name] = true
		}
	}
	maps.DeleteFunc(names, func(_ string, differs bool) bool { return !differs })
	return slices.Sorted(maps.Keys(names))
}

// title returns the attack's name, with its target, surrogate model and checkpoint, if any.
func (a attackRow) title() string {
	text := a.Attack
	switch goal, _ := a.Settings["goal"].(string); goal {
	case "", "untargeted":
	case "random", "least-likely":
		text += ", " + goal + " target"
	default:
		text += ", target " + goal
	}
	if a.Settings["surrogate_sha256"] != nil {
		text += ", transferred from a surrogate model"
	}
	if a.Checkpoint != "" {
		text += ", on " + stripDirectory(a.Checkpoint)
	}
	return text
}

// stripDirectory keeps local paths out of reports. Unlike filepath.Base, it leaves "" empty.
func stripDirectory(path string) string {
	if path == "" {
		return ""
	}
	return filepath.Base(path)
}

// digestPrefixLen is the number of characters shown of a digest.
const digestPrefixLen = 12

// formatSettings lists the settings, sorted by name.
func (a attackRow) formatSettings() string {
	var out []string
	for _, name := range slices.Sorted(maps.Keys(a.Settings)) {
		value := fmt.Sprint(a.Settings[name])
		switch v := a.Settings[name].(type) {
		case float64:
			if value = fmt.Sprintf("%.4g", v); v == math.Trunc(v) {
				value = fmt.Sprintf("%.0f", v)
			}
		case map[string]any:
			value = "(" + attackRow{Settings: v}.formatSettings() + ")"
		}
		if plain, isDigest := strings.CutSuffix(name, "_sha256"); isDigest && len(value) > digestPrefixLen {
			name, value = plain, value[:digestPrefixLen]
		}
		out = append(out, strings.ReplaceAll(name, "_", " ")+" "+value)
	}
	return strings.Join(out, ", ")
}

// formatEps formats eps with its unit and, if the images were enlarged, its resolution.
func (a attackRow) formatEps() string { return a.formatEpsUnit() + a.resolution().Suffix() }

func (a attackRow) resolution() result.Resolution {
	size, _ := a.Settings["eps_size"].(float64)
	enlarged, _ := a.Settings["enlarged_images"].(float64)
	return result.Resolution{EpsSize: int(size), EnlargedImages: int(enlarged), OriginalPixels: a.Settings["original_pixels"] == true}
}

// formatEpsUnit formats eps with its unit.
func (a attackRow) formatEpsUnit() string {
	text := formatEps(a.Eps)
	switch {
	case a.Unit == "area": // eps is a fraction of the image's area
		return text + " of the image"
	case a.Unit == "normalised" || a.impliesNormalizedUnit(): // eps applies to the network's normalized input
		return text + ", normalised"
	case a.Norm == "l2" || a.Norm == "l1":
		return text + " (" + a.Norm + ")"
	}
	return text
}

// resultPath returns, for a suggested command, a path at which reports look for the run's
// results.
func (r *Run) resultPath(name string) string {
	return filepath.Join(r.displayDir(), rundir.ReportFolder, name)
}

// attackResult is one output file of `mp attack`.
type attackResult struct {
	folder     string             // contains the file and its images
	Rows       []attackRow        `json:"rows"`
	Curve      []attackRow        `json:"curve"` // from --curve: rows over eps or steps
	WorstCases []result.WorstCase `json:"worst_cases,omitempty"`
}

// readResults loads the evaluation, attack, attribution and benchmark results from the run's report directory into
// r. Unreadable files become warnings of the run.
func (r *Run) readResults() {
	var err error
	if r.evaluation, err = result.ReadEvaluation(r.Directory); err != nil {
		r.warnf("%v.", err)
	}
	if r.saliency, err = result.ReadSaliency(r.Directory); err != nil {
		r.warnf("%v.", err)
	}
	folder := filepath.Join(r.Directory, rundir.ReportFolder)
	found, err := glob.In(folder, "*/"+result.AttackFile)
	if err != nil { // reported once: the searches below read the same directories
		r.warnf("Some results could not be listed (%v).", err)
	}
	topLevel, _ := glob.In(folder, "attack*.json")
	for _, path := range append(found, topLevel...) {
		a := attackResult{}
		ok, err := result.ReadJSON(path, &a)
		inside, _ := filepath.Rel(folder, path)
		if err != nil {
			r.warnf("`%s/%s`: %v.", rundir.ReportFolder, filepath.ToSlash(inside), err)
			continue
		}
		if ok && len(a.Rows) > 0 {
			a.folder = filepath.Dir(path)
			r.attacks = append(r.attacks, a)
		}
	}
	measured, _ := glob.In(folder, "*/"+result.MeasuredFile)
	for _, path := range measured {
		var m result.Measured
		if ok, err := result.ReadJSON(path, &m); err != nil {
			r.warnf("`%s`: %v.", result.MeasuredFile, err)
		} else if ok {
			r.evaluateResults = append(r.evaluateResults, m)
		}
	}
	scores, _ := glob.In(folder, "*/"+result.ExplainFile)
	for _, path := range scores {
		var e struct {
			Rows []result.ExplainRow `json:"rows"`
		}
		if _, err := result.ReadJSON(path, &e); err != nil {
			r.warnf("`%s`: %v.", result.ExplainFile, err)
		}
		r.explainRows = append(r.explainRows, e.Rows...)
	}
	var b struct {
		Rows []result.BenchRow `json:"rows"`
	}
	if _, err := result.ReadJSON(filepath.Join(folder, result.BenchConvFile), &b); err != nil {
		r.warnf("`%s/%s`: %v.", rundir.ReportFolder, result.BenchConvFile, err)
	}
	r.benchRows = b.Rows
}

// loadImage reads an image and decodes it fully, so that a corrupt one becomes a warning here and
// does not break the report.
func (r *Run) loadImage(path, alt string) (Image, bool) {
	text, err := bounded.ReadFile(path, 64<<20)
	if c, _, bad := image.DecodeConfig(bytes.NewReader(text)); bad == nil && c.Width > (100<<20)/max(c.Height, 1) {
		err = fmt.Errorf("%w: more than 100 megapixels", bounded.ErrLimit)
	}
	if err == nil {
		var m image.Image
		var kind string
		if m, kind, err = image.Decode(bytes.NewReader(text)); err == nil {
			return Image{Bytes: text, Type: kind, Width: m.Bounds().Dx(), Height: m.Bounds().Dy(), Alt: alt}, true
		}
	}
	inside, relErr := filepath.Rel(r.Directory, path)
	if relErr != nil {
		inside = path
	}
	r.warnf("Skipped image `%s`: %s.", filepath.ToSlash(inside), imageErrorText(err))
	return Image{}, false
}

// loadResultImage is loadImage for a slash-separated name in rundir.ReportFolder.
func (r *Run) loadResultImage(name, alt string) (Image, bool) {
	local := filepath.FromSlash(name)
	if !filepath.IsLocal(local) {
		r.warnf("Skipped image `%s`: it is outside the run directory.", name)
		return Image{}, false
	}
	return r.loadImage(filepath.Join(r.Directory, rundir.ReportFolder, local), alt)
}

// imageErrorText describes why an image cannot be read.
func imageErrorText(err error) string {
	switch {
	case os.IsNotExist(err):
		return "file not found"
	case errors.Is(err, image.ErrFormat):
		return "it is neither PNG nor JPEG"
	}
	return fmt.Sprintf("it cannot be read (%v)", err)
}
