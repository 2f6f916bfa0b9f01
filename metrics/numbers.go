package metrics

import "fmt"

// Number says how one field of Step is shown: the table from which the terminal, TensorBoard, Prometheus, the web page and reports
// draw. An empty name, title or caption leaves the field out of that place.
type Number struct {
	Name     string             // of the field in JSON
	Value    func(Step) float64 // what is drawn
	Measured bool               // 0 means that nobody measured it: no curve has a point then

	Column string            // heading on the terminal
	Width  int               // of the column
	Text   func(Step) string // what stands in it
	Detail bool              // the column is for verbose mode
	Scaled bool              // the column is for runs with loss scaling

	Curve string // tag of TensorBoard
	Gauge string // name in Prometheus
	Help  string // what Prometheus says of it

	Title    string // of its chart on the web page
	Caption  string // of its figure in reports
	FromZero bool   // the vertical axis of both begins at 0
	Noisy    bool   // it varies from step to step: the page adds a smoothed line, and draws means where there are too many steps
	Share    bool   // from 0 to 1: both draw it in per cent
}

// Numbers is the table, in the order of the terminal's columns.
func Numbers() []Number {
	return []Number{
		{Name: "epoch", Value: func(s Step) float64 { return float64(s.Epoch) },
			Column: "epoch", Width: 8, Text: func(s Step) string { return of(s.Epoch, s.Epochs) },
			Gauge: "mp_epoch", Help: "Current epoch, starting at 1."},
		{Name: "epochs", Value: func(s Step) float64 { return float64(s.Epochs) },
			Gauge: "mp_epochs", Help: "Total number of epochs."},
		{Name: "update", Value: func(s Step) float64 { return float64(s.Update) },
			Gauge: "mp_update", Help: "Completed updates, as last reported."},
		{Name: "step", Value: func(s Step) float64 { return float64(s.Step) },
			Column: "step", Width: 11, Text: func(s Step) string { return of(s.Step, s.Steps) }},
		{Name: "loss", Value: func(s Step) float64 { return float64(s.Loss) },
			Column: "loss", Width: 8, Text: func(s Step) string { return number(s.Loss) },
			Curve: "data/training_loss",
			Gauge: "mp_training_loss", Help: "Mean training loss since the last report.",
			Title: "Loss", Caption: "Training loss by update; each point is the mean since the previous one.", Noisy: true},
		{Name: "top1", Value: func(s Step) float64 { return s.Top1 },
			Column: "top-1", Width: 8, Text: func(s Step) string { return percent(s.Top1) },
			Noisy: true},
		{Name: "top5", Value: func(s Step) float64 { return s.Top5 }, Noisy: true},
		{Name: "images_per_second", Value: func(s Step) float64 { return s.ImagesPerSecond },
			Column: "images/s", Width: 9, Text: func(s Step) string { return rate(s.ImagesPerSecond) },
			Curve: "speed/images_per_second",
			Gauge: "mp_images_per_second", Help: "Training throughput of all workers, in images per second.",
			Title: "Images per second", FromZero: true, Noisy: true},
		{Name: "learning_rate", Value: func(s Step) float64 { return s.LearningRate },
			Column: "lr", Width: 10, Text: func(s Step) string { return fmt.Sprintf("%.3g", s.LearningRate) },
			Curve: "data/learning_rate",
			Gauge: "mp_learning_rate", Help: "Learning rate of the last update.",
			Title: "Learning rate", Caption: "Learning rate by update.", FromZero: true},
		{Name: "memory_bytes", Value: func(s Step) float64 { return float64(s.MemoryBytes) },
			Column: "memory", Width: 9, Text: func(s Step) string { return memory(s.MemoryBytes) },
			Curve: "speed/memory_bytes",
			Gauge: "mp_memory_bytes", Help: "Memory of the first worker: resident on a CPU, allocated on a GPU."},
		{Name: "eta_seconds", Value: func(s Step) float64 { return s.ETASeconds },
			Column: "ETA", Width: 9, Text: func(s Step) string { return seconds(s.ETASeconds) },
			Gauge: "mp_eta_seconds", Help: "Estimated seconds until the run finishes."},
		{Name: "gradient_norm", Value: func(s Step) float64 { return float64(s.GradientNorm) }, Measured: true,
			Column: "grad norm", Width: 9, Text: func(s Step) string { return fmt.Sprintf("%.3g", float64(s.GradientNorm)) }, Detail: true,
			Curve: "data/gradient_norm",
			Gauge: "mp_gradient_norm", Help: "Norm of the last gradient before clipping, if measured.",
			Title: "Gradient norm before clipping", FromZero: true, Noisy: true},
		{Name: "loss_scale", Value: func(s Step) float64 { return s.LossScale }, Measured: true,
			Column: "scale", Width: 8, Text: func(s Step) string { return fmt.Sprintf("%.0f", s.LossScale) }, Scaled: true,
			Curve: "data/loss_scale",
			Gauge: "mp_loss_scale", Help: "Loss scale of fp16 training.",
			Title: "Loss scale", FromZero: true},
		{Name: "skipped_steps", Value: func(s Step) float64 { return float64(s.SkippedSteps) }, Measured: true,
			Column: "skipped", Width: 8, Text: func(s Step) string { return fmt.Sprint(s.SkippedSteps) }, Scaled: true,
			Curve: "data/skipped_steps",
			Gauge: "mp_skipped_steps", Help: "Updates skipped because fp16 gradients overflowed.",
			Title: "Skipped updates", FromZero: true},
		{Name: "data_wait", Value: func(s Step) float64 { return s.DataWait },
			Column: "wait", Width: 6, Text: func(s Step) string { return fmt.Sprintf("%.1f%%", 100*s.DataWait) }, Detail: true,
			Curve: "speed/data_wait",
			Gauge: "mp_data_wait_ratio", Help: "Fraction of time that the first worker waited for data.",
			Title: "Data wait, % of the time", FromZero: true, Noisy: true, Share: true},
	}
}

// Known says whether the step has a value to draw.
func (n Number) Known(s Step) bool { return !n.Measured || n.Value(s) != 0 }

// Drawn is the value as the web page and reports draw it.
func (n Number) Drawn(s Step) float64 {
	if n.Share {
		return 100 * n.Value(s)
	}
	return n.Value(s)
}
