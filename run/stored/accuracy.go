package stored

import (
	"slices"

	"mp/internal/lists"
	"mp/run/result"
)

// Accuracy is a worst case as pages and lists show it, in per cent.
type Accuracy struct {
	Top1          float64         `json:"top1"` // robust
	Interval      result.Interval `json:"interval"`
	Clean         float64         `json:"clean_top1"`
	CleanInterval result.Interval `json:"clean_interval"`
	Warnings      []string        `json:"warnings,omitempty"`
}

// Summarize returns the figures of a worst case that has attacks.
func (w WorstCase) Summarize() Accuracy {
	images := w.Attacks[0].Images
	warnings := slices.Concat(lists.Map(w.Attacks, Attack.ListWarnings)...)
	repeated := lists.GroupBy(warnings, func(text string) string { return text })
	return Accuracy{
		Top1:          w.Robust,
		Interval:      result.ComputeInterval(w.Robust, images),
		Clean:         w.Clean,
		CleanInterval: result.ComputeInterval(w.Clean, images),
		Warnings:      lists.Map(repeated, func(same []string) string { return same[0] }),
	}
}

// Summarize returns the figures of the attack alone.
func (a Attack) Summarize() Accuracy { return combineAttacks([]Attack{a}).Summarize() }
