package job

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"

	"mp/internal/quantity"
	"mp/internal/table"
)

// The input of Spec.DryRun. The caller computes it, because this package cannot import models or
// schedules.
type (
	// LayerInfo describes one layer of the model. Name is its key in the state dict. Output is the
	// output shape and MACs the number of multiply-adds of a forward pass, both for one batch.
	LayerInfo struct {
		Name       string `json:"name"`
		Kind       string `json:"kind"`
		Output     []int  `json:"output"`
		Parameters int64  `json:"parameters"`
		MACs       int64  `json:"macs"`
		Frozen     bool   `json:"frozen,omitempty"`
	}
	// MemoryEstimate is the estimated memory for one purpose, such as activations.
	MemoryEstimate struct {
		Name  string `json:"what"`
		Bytes int64  `json:"bytes"`
	}
	// SchedulePoint is the learning rate and the image size at an epoch's first update.
	SchedulePoint struct {
		Epoch int     `json:"epoch"` // from 1, as printed while training
		Step  int     `json:"step"`  // steps completed since the start of the run
		LR    float64 `json:"rate"`
		Size  int     `json:"size"` // pixels
	}
	// DryRunInfo is everything that a dry run prints in addition to the configuration.
	DryRunInfo struct {
		TrainImages   int              `json:"train_images"` // excluding HeldOut
		HeldOut       int              `json:"held_out"`     // training images that are attacked after each epoch
		ValImages     int              `json:"val_images"`
		Classes       int              `json:"classes"`
		Features      int              `json:"features"` // inputs of the head
		StepsPerEpoch int              `json:"steps_per_epoch"`
		Layers        []LayerInfo      `json:"layers"`
		Parameters    int64            `json:"parameters"`
		Memory        []MemoryEstimate `json:"memory"`
		Schedule      []SchedulePoint  `json:"rates"`
	}
)

// DryRun describes a run without starting it: its configuration, the model layer by layer, memory, and the schedule.
func (s Spec) DryRun(info DryRunInfo, sources Sources, width int) string {
	var b strings.Builder
	fmt.Fprintf(&b, "Configuration, with the source of each value\n%s\n", s.Table(width, sources))

	rows := [][]string{{"layer", "kind", "output", "parameters", "multiply-adds"}}
	var macs int64
	for _, l := range info.Layers {
		if l.Frozen {
			l.Kind += ", frozen"
		}
		rows = append(rows, []string{l.Name, l.Kind, formatShape(l.Output), humanize.Comma(l.Parameters), formatMillions(l.MACs)})
		macs += l.MACs
	}
	rows = append(rows, []string{"total", "", "", humanize.Comma(info.Parameters), formatMillions(macs)})
	fmt.Fprintf(&b, "Model %s\n%s\n", s.Model, table.Align("  ", rows, false, false, false, true, true))

	rows = nil
	var total int64
	for _, m := range info.Memory {
		rows = append(rows, []string{m.Name, quantity.FormatMemory(m.Bytes)})
		total += m.Bytes
	}
	rows = append(rows, []string{"total", quantity.FormatMemory(total)})
	fmt.Fprintf(&b, "Estimated memory\n%s\n", table.Align("  ", rows, false, true))

	rows = [][]string{{"epoch", "step", "learning rate", "image"}}
	for _, r := range info.Schedule {
		rows = append(rows, []string{strconv.Itoa(r.Epoch), humanize.Comma(int64(r.Step)), fmt.Sprintf("%.3g", r.LR), strconv.Itoa(r.Size)})
	}
	fmt.Fprintf(&b, "Schedule: %d epochs of %s steps", s.Epochs, humanize.Comma(int64(info.StepsPerEpoch)))
	if n := s.Replays(); n > 1 {
		fmt.Fprintf(&b, " with %d updates each", n)
	}
	fmt.Fprintf(&b, "; %s training images, ", humanize.Comma(int64(info.TrainImages)))
	if info.HeldOut > 0 {
		fmt.Fprintf(&b, "%s held out and attacked after each epoch, ", humanize.Comma(int64(info.HeldOut)))
	}
	fmt.Fprintf(&b, "%s validation images\n%s", humanize.Comma(int64(info.ValImages)), table.Align("  ", rows, true, true, true, true))
	return b.String()
}

// formatShape formats dimensions as 128x64x32x32.
func formatShape(dims []int) string {
	var parts []string
	for _, d := range dims {
		parts = append(parts, strconv.Itoa(d))
	}
	return strings.Join(parts, "x")
}

// formatMillions formats a count in millions, and 0 as "".
func formatMillions(n int64) string {
	if n == 0 {
		return ""
	}
	return humanize.Comma((n+500_000)/1_000_000) + " M"
}
