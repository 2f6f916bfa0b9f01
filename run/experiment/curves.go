package experiment

import (
	"cmp"
	"maps"
	"slices"

	"mp/internal/lists"
	"mp/run/stored"
)

// Curves holds the metrics of a group's finished runs over the epochs.
type Curves struct {
	Name    string             `json:"name"`  // of the group's runs
	Label   string             `json:"label"` // the group's options
	Count   int                `json:"count"` // seeds
	Metrics map[string][]Point `json:"metrics"`
}

// Point summarizes a metric at an epoch.
type Point struct {
	Epoch int `json:"epoch"`
	Statistic
}

// Curves returns the curves of each group that has a finished run. They have only the epochs that all its seeds
// logged, because the seeds that stop early are no random sample.
func (t *Table) Curves() []Curves {
	all := []Curves{}
	options := stored.NewOptionPrinter(t.groups, t.Options)
	for _, g := range t.groups {
		seeds := lists.Map(stored.KeepNewest(g.ListDone(), func(r *stored.Run) *stored.Run { return r }), listMetrics)
		if len(seeds) == 0 {
			continue
		}

		label := cmp.Or(stored.JoinOptions(options.ListChosen(g)), "defaults")
		c := Curves{Name: labelRuns(g.ListDone()), Label: label, Count: len(seeds), Metrics: map[string][]Point{}}
		for _, at := range slices.SortedFunc(maps.Keys(seeds[0]), func(a, b metricAt) int { return cmp.Compare(a.epoch, b.epoch) }) {
			if s := summarize(lists.Map(seeds, func(logged map[metricAt]*float64) *float64 { return logged[at] })); s != nil {
				c.Metrics[at.name] = append(c.Metrics[at.name], Point{Epoch: at.epoch, Statistic: *s})
			}
		}
		all = append(all, c)
	}
	return all
}

type metricAt struct {
	name  string
	epoch int
}

func listMetrics(r *stored.Run) map[metricAt]*float64 {
	all := map[metricAt]*float64{}
	for _, e := range r.Epochs {
		all[metricAt{"train_loss", e.Epoch}] = new(float64(e.Loss))
	}
	for _, v := range r.Validations {
		if !r.Spec.IsUnsupervised() {
			all[metricAt{"val_top1", v.Epoch}] = new(v.Top1)
		}
		all[metricAt{"val_loss", v.Epoch}] = new(float64(v.Loss))
		if v.Robust != nil {
			all[metricAt{"robust_top1", v.Epoch}] = new(v.Robust.Top1)
		}
	}
	return all
}
