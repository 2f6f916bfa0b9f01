package adversarial

import (
	"cmp"
	"slices"

	"mp/run/metrics/classification"
)

// ClassAccuracy is the top-1 accuracy on the images of one class, in per cent.
type ClassAccuracy struct {
	Label   int     `json:"label"`
	Name    string  `json:"name"`
	Support int     `json:"support"` // number of images
	Clean1  float64 `json:"clean_top1"`
	Top1    float64 `json:"top1"`
}

// classAccuracies returns the accuracy of each class that has images, in the order of names.
func (o *outcome) classAccuracies(names []string) []ClassAccuracy {
	clean, attacked := make(classification.Counts, len(names)), make(classification.Counts, len(names))
	for i, label := range o.labels {
		clean.Add(int(label), o.Clean[i][0], 1)
		attacked.Add(int(label), o.Attacked[i][0], 1)
	}
	var classes []ClassAccuracy
	for label, c := range attacked {
		if c.Support > 0 {
			classes = append(classes, ClassAccuracy{label, names[label], c.Support, clean[label].Recall(), c.Recall()})
		}
	}
	return classes
}

// RankClasses returns the indices of r.PerClass by ascending robust accuracy, and then by clean
// accuracy.
func (r Row) RankClasses() []int {
	order := make([]int, len(r.PerClass))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(i, j int) int {
		a, b := r.PerClass[i], r.PerClass[j]
		return cmp.Or(cmp.Compare(a.Top1, b.Top1), cmp.Compare(a.Clean1, b.Clean1))
	})
	return order
}
