package metrics

import (
	"fmt"

	"mp/internal/quantity"
)

// StepMetric describes how one field of Step is displayed by the terminal, TensorBoard, Prometheus, the
// web page and reports. An empty Column, Curve, Gauge, Title or Caption omits the field from that
// output.
type StepMetric struct {
	Name     string             // of the field in JSON
	Value    func(Step) float64 // extracts the field
	Optional bool               // a value of 0 means not measured, and is not plotted

	Column string            // heading on the terminal
	Width  int               // of the column
	Text   func(Step) string // formats the cell
	Detail bool              // the column is for verbose mode
	Scaled bool              // the column is for runs with loss scaling

	Curve string // TensorBoard tag
	Gauge string // Prometheus metric name
	Help  string // Prometheus help text

	Title    string // of its chart on the web page
	Caption  string // of its figure in reports
	FromZero bool   // the y axis starts at 0
	Noisy    bool   // varies between steps: the page adds a smoothed line and downsamples by averaging
	Fraction bool   // between 0 and 1; plotted as a percentage
}

// StepMetrics returns the per-step metrics in the order of the terminal's columns. In the help texts, the "first
// worker" is the one that emits the run's events.
func StepMetrics() []StepMetric {
	return []StepMetric{
		{Name: "epoch", Value: func(s Step) float64 { return float64(s.Epoch) },
			Column: "epoch", Width: 8, Text: func(s Step) string { return formatRatio(s.Epoch, s.Epochs) },
			Gauge: "mp_epoch", Help: "Current epoch, starting at 1."},
		{Name: "epochs", Value: func(s Step) float64 { return float64(s.Epochs) },
			Gauge: "mp_epochs", Help: "Total number of epochs."},
		{Name: "update", Value: func(s Step) float64 { return float64(s.Update) },
			Gauge: "mp_update", Help: "Completed updates, as last reported."},
		{Name: "step", Value: func(s Step) float64 { return float64(s.Step) },
			Column: "step", Width: 11, Text: func(s Step) string { return formatRatio(s.Step, s.Steps) }},
		{Name: "loss", Value: func(s Step) float64 { return float64(s.Loss) },
			Column: "loss", Width: 8, Text: func(s Step) string { return formatLoss(s.Loss) },
			Curve: "data/training_loss",
			Gauge: "mp_training_loss", Help: "Mean training loss since the last report.",
			Title: "Loss", Caption: "Training loss by update; each point is the mean since the previous one.", Noisy: true},
		{Name: "top1", Value: func(s Step) float64 { return s.Top1 },
			Column: "top-1", Width: 8, Text: func(s Step) string { return formatPercent(s.Top1) },
			Noisy: true},
		{Name: "top5", Value: func(s Step) float64 { return s.Top5 }, Noisy: true},
		{Name: "images_per_second", Value: func(s Step) float64 { return s.ImagesPerSecond },
			Column: "images/s", Width: 9, Text: func(s Step) string { return formatRate(s.ImagesPerSecond) },
			Curve: "speed/images_per_second",
			Gauge: "mp_images_per_second", Help: "Training throughput of all workers, in images per second.",
			Title: "Images per second", FromZero: true, Noisy: true},
		{Name: "learning_rate", Value: func(s Step) float64 { return s.LearningRate },
			Column: "lr", Width: 10, Text: func(s Step) string { return fmt.Sprintf("%.3g", s.LearningRate) },
			Curve: "data/learning_rate",
			Gauge: "mp_learning_rate", Help: "Learning rate of the last update.",
			Title: "Learning rate", Caption: "Learning rate by update.", FromZero: true},
		{Name: "memory_bytes", Value: func(s Step) float64 { return float64(s.MemoryBytes) },
			Column: "memory", Width: 9, Text: func(s Step) string { return quantity.FormatMemory(s.MemoryBytes) },
			Curve: "speed/memory_bytes",
			Gauge: "mp_memory_bytes", Help: "Memory of the first worker: resident on a CPU, allocated on a GPU."},
		{Name: "eta_seconds", Value: func(s Step) float64 { return s.ETASeconds },
			Column: "ETA", Width: 9, Text: func(s Step) string { return quantity.FormatSeconds(s.ETASeconds) },
			Gauge: "mp_eta_seconds", Help: "Estimated seconds until the run finishes."},
		{Name: "gradient_norm", Value: func(s Step) float64 { return float64(s.GradientNorm) }, Optional: true,
			Column: "grad norm", Width: 9, Text: func(s Step) string { return fmt.Sprintf("%.3g", float64(s.GradientNorm)) }, Detail: true,
			Curve: "data/gradient_norm",
			Gauge: "mp_gradient_norm", Help: "Norm of the last gradient before clipping, if measured.",
			Title: "Gradient norm before clipping", FromZero: true, Noisy: true},
		{Name: "loss_scale", Value: func(s Step) float64 { return s.LossScale }, Optional: true,
			Column: "scale", Width: 8, Text: func(s Step) string { return fmt.Sprintf("%.0f", s.LossScale) }, Scaled: true,
			Curve: "data/loss_scale",
			Gauge: "mp_loss_scale", Help: "Loss scale of fp16 training.",
			Title: "Loss scale", FromZero: true},
		{Name: "skipped_steps", Value: func(s Step) float64 { return float64(s.SkippedSteps) }, Optional: true,
			Column: "skipped", Width: 8, Text: func(s Step) string { return fmt.Sprint(s.SkippedSteps) }, Scaled: true,
			Curve: "data/skipped_steps",
			Gauge: "mp_skipped_steps", Help: "Updates skipped because fp16 gradients overflowed.",
			Title: "Skipped updates", FromZero: true},
		{Name: "data_wait", Value: func(s Step) float64 { return s.DataWait },
			Column: "wait", Width: 6, Text: func(s Step) string { return fmt.Sprintf("%.1f%%", 100*s.DataWait) }, Detail: true,
			Curve: "speed/data_wait",
			Gauge: "mp_data_wait_ratio", Help: "Fraction of time that the first worker waited for data.",
			Title: "Data wait, % of the time", FromZero: true, Noisy: true, Fraction: true},
	}
}

// HasValue reports whether the step has a value to plot.
func (n StepMetric) HasValue(s Step) bool { return !n.Optional || n.Value(s) != 0 }

// PlotValue returns the value as plotted by the web page and reports.
func (n StepMetric) PlotValue(s Step) float64 {
	if n.Fraction {
		return 100 * n.Value(s)
	}
	return n.Value(s)
}
