package checkpoints

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/data/input"
	"mp/internal/plain"
	"mp/internal/quantity"
	"mp/internal/table"
	"mp/run/checkpoint"
)

// newShowCommand returns `mp checkpoint show`.
func newShowCommand(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "show RUN|FILE",
		Short: "Show a checkpoint's tensors and metadata",
		Long: "Print a checkpoint's metadata, and the shape, dtype and statistics of each tensor. FILE is a checkpoint directory, a run directory (its latest " +
			"checkpoint), a .safetensors file or a PyTorch file (.pth, .pth.tar).\n\n" +
			"Checksums are verified, and no code in the file is executed. --verbose also lists the optimizer state.",
		Example: "  mp checkpoint show runs/*-first\n  mp checkpoint show model_best.pth.tar --json",
		Args:    cli.ExactArgs("FILE"),
		RunE:    func(_ *cobra.Command, args []string) error { return showCheckpoint(e, args[0]) },
	}
}

// tensorRow holds the statistics of one tensor in the output of `mp checkpoint show`.
type tensorRow struct {
	Name      string  `json:"name"`
	Shape     []int64 `json:"shape"`
	DType     string  `json:"dtype"`
	Mean      float64 `json:"mean"`
	Std       float64 `json:"std"`
	Min       float64 `json:"min"`
	Max       float64 `json:"max"`
	NonFinite int     `json:"non_finite"`
}

// checkpointSummary is the result of `mp checkpoint show`.
type checkpointSummary struct {
	Checkpoint string `json:"checkpoint"`
	Format     string `json:"format"`
	checkpoint.Meta
	Images        checkpoint.Images `json:"images"`            // the model's classes and preprocessing
	Entry         string            `json:"entry,omitempty"`   // the key of the listed weights in a PyTorch file
	Entries       []string          `json:"entries,omitempty"` // the keys of all its sets of weights
	Parameters    int               `json:"parameters"`
	Bytes         int64             `json:"bytes"`
	SHA256        string            `json:"sha256"` // checkpoint.Digest of the model
	Tensors       []tensorRow       `json:"tensors"`
	Optimizer     []tensorRow       `json:"optimizer"`
	OptimizerNote string            `json:"optimizer_note,omitempty"` // why the optimizer state could not be loaded
}

// showCheckpoint prints the tensor statistics and metadata of the checkpoint at path.
func showCheckpoint(e *cli.Env, path string) error {
	opened, err := checkpoint.Open(path)
	if err != nil {
		return err
	}
	defer opened.Close()

	s := opened.State
	summary := checkpointSummary{
		Checkpoint:    path,
		Format:        s.Meta.Source,
		Meta:          s.Meta,
		Images:        s.Meta.Images,
		Entry:         s.ModelEntry,
		Entries:       s.Entries,
		Parameters:    checkpoint.CountParameters(s.Model),
		SHA256:        opened.Digest(),
		Tensors:       summarizeTensors(s.Model, opened.Release),
		Optimizer:     summarizeTensors(s.Optimizer, opened.Release),
		OptimizerNote: s.OptimizerNote,
	}
	for _, t := range s.Model {
		summary.Bytes += int64(len(t.Data))
	}

	if e.JSON {
		return e.PrintJSON(summary)
	}
	var b strings.Builder
	writeTensors(&b, s.Model, summary.Tensors)
	if e.Verbose && len(s.Optimizer) > 0 {
		b.WriteByte('\n')
		writeTensors(&b, s.Optimizer, summary.Optimizer)
	}
	b.WriteByte('\n')
	writeMetadata(&b, s, summary)
	_, err = io.WriteString(e.Stdout, b.String())
	return err
}

// summarizeTensors computes the statistics of each tensor. After each one it calls release, which
// drops the file's mapped pages, to bound memory use.
func summarizeTensors(tensors []checkpoint.Tensor, release func()) []tensorRow {
	rows := make([]tensorRow, len(tensors))
	for i, t := range tensors {
		x := t.Stats()
		rows[i] = tensorRow{t.Name, append([]int64{}, t.Shape...), t.DType.String(), x.Mean, x.Std, x.Min, x.Max, x.NonFinite}
		release()
	}
	return rows
}

// writeTensors writes a table of the tensors' statistics. rows[i] describes tensors[i].
func writeTensors(out io.Writer, tensors []checkpoint.Tensor, rows []tensorRow) {
	lines := [][]string{{"tensor", "shape", "dtype", "mean", "std", "min", "max", ""}}
	for i, r := range rows {
		warning := ""
		if r.NonFinite > 0 {
			warning = fmt.Sprintf("%d NaN or Inf", r.NonFinite)
		}
		lines = append(lines, []string{quoteIfUnsafe(r.Name), tensors[i].ShapeString(), r.DType,
			fmt.Sprintf("% .4g", r.Mean), fmt.Sprintf("%.4g", r.Std), fmt.Sprintf("% .4g", r.Min), fmt.Sprintf("% .4g", r.Max), warning})
	}
	io.WriteString(out, table.Align("", lines))
}

// quoteIfUnsafe quotes s if it contains control characters, quotes or backslashes, so that a name
// from a file cannot inject terminal escape sequences.
func quoteIfUnsafe(s string) string {
	if quoted := strconv.QuoteToGraphic(s); quoted != `"`+s+`"` {
		return quoted
	}
	return s
}

// writeMetadata writes a table of the metadata that the checkpoint records.
func writeMetadata(out io.Writer, s *checkpoint.State, summary checkpointSummary) {
	var lines [][]string
	addRow := func(known bool, name, format string, args ...any) {
		if known {
			lines = append(lines, []string{name, fmt.Sprintf(format, args...)})
		}
	}

	m := s.Meta
	addRow(true, "checkpoint", "%s (%s)", summary.Checkpoint, summary.Format)
	// Entry is the key of the weights in a PyTorch file.
	addRow(s.Entry != "", "weights", "entry %s of the file", quoteIfUnsafe(s.Entry))
	addRow(len(s.Entries) > 1, "sets of weights", "%s; select one with `mp checkpoint convert --weights`", quoteIfUnsafe(strings.Join(s.Entries, ", ")))
	addRow(m.Arch != "", "architecture", "%s", quoteIfUnsafe(m.Arch))
	addRow(true, "tensors", "%d, %s parameters, %s bytes", len(s.Model), quantity.Thousands(summary.Parameters), quantity.Thousands(summary.Bytes))
	addRow(m.Epoch > 0 || m.Step > 0, "epochs completed", "%d", m.Epoch)
	addRow(m.Step > 0, "steps completed", "%s", quantity.Thousands(m.Step))
	addRow(m.BestTop1 > 0, "best top-1", "%.2f %%", m.BestTop1)
	addRow(m.BestTop5 > 0, "best top-5", "%.2f %%", m.BestTop5)
	addRow(m.BestEpoch > 0, "best epoch", "%d", m.BestEpoch)
	addRow(m.LR > 0, "learning rate", "%.4g (base %.4g)", m.LR, m.BaseLR)
	addRow(m.Momentum > 0, "momentum", "%g", m.Momentum)
	addRow(m.WeightDecay > 0, "weight decay", "%g", m.WeightDecay)
	// Source is the file's format; only mp's own records a seed.
	addRow(m.Source == "mp", "seed", "%d", m.Seed)
	addRow(s.HasSeeds(), "initial weights", "for the seeds %s", s.FormatSeeds())
	addRow(m.Libtorch != "", "libtorch", "%s", quoteIfUnsafe(m.Libtorch))

	addRow(len(m.Images.Classes) > 0, "classes", "%d: %s", len(m.Images.Classes), quoteIfUnsafe(plain.JoinTruncated(m.Images.Classes, 12)))
	addRow(m.Images.Size > 0, "images", "%d px, scale %s, interpolation %s",
		m.Images.Size, cmp.Or(m.Images.Scale, "unknown"), cmp.Or(m.Images.Interpolation, "unknown"))
	addRow(m.Images.Conversion != input.Conversion{}, "conversion", "fit %s, background %s, pixel range %s",
		quoteIfUnsafe(cmp.Or(m.Images.Fit, input.Crop)),
		quoteIfUnsafe(cmp.Or(m.Images.Background, input.None)),
		quoteIfUnsafe(cmp.Or(m.Images.PixelRange, input.None)))
	addRow(m.Images.Orientation != "", "orientation", "%s", quoteIfUnsafe(m.Images.Orientation))
	addRow(m.Images.Output != "", "output", "%s", quoteIfUnsafe(m.Images.Output))
	addRow(len(m.Images.Mean) > 0, "normalization", "mean %s, std %s", input.FormatValues(m.Images.Mean), input.FormatValues(m.Images.Std))

	addRow(len(m.Job) > 0, "job", "%s", quoteIfUnsafe(compactJSON(m.Job)))
	for _, k := range groupOptimizerTensors(s.Optimizer) {
		addRow(true, "optimizer "+quoteIfUnsafe(k.name), "%d tensors, %s elements", k.tensors, quantity.Thousands(k.elements))
	}
	addRow(s.OptimizerNote != "", "optimizer", "not loaded: %s", s.OptimizerNote)
	addRow(len(s.Optimizer) == 0 && s.OptimizerNote == "", "optimizer", "none in the file")

	addRow(true, "sha256 of weights", "%s", summary.SHA256)
	io.WriteString(out, table.Align("", lines))
}

// compactJSON returns raw on one line, or unchanged if it is invalid.
func compactJSON(raw json.RawMessage) string {
	var v any
	if err := json.Unmarshal(raw, &v); err != nil {
		return string(raw)
	}
	b, err := json.Marshal(v)
	if err != nil {
		return string(raw)
	}
	return string(b)
}

type tensorGroup struct {
	name              string
	tensors, elements int
}

// groupOptimizerTensors groups consecutive optimizer tensors by the first component of their names,
// such as momentum or exp_avg.
func groupOptimizerTensors(tensors []checkpoint.Tensor) []tensorGroup {
	var groups []tensorGroup
	for _, t := range tensors {
		name, _, _ := strings.Cut(t.Name, ".")
		if n := len(groups); n == 0 || groups[n-1].name != name {
			groups = append(groups, tensorGroup{name: name})
		}
		k := &groups[len(groups)-1]
		k.tensors++
		k.elements += t.Len()
	}
	return groups
}
