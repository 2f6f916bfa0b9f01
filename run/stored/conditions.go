package stored

import (
	"encoding/json"
	"slices"

	"mp/internal/lists"
	"mp/run/result"
)

// SmoothingKey is a condition that views always name, because it changes the classifier.
const SmoothingKey = "smoothing"

// ListConditionsToName returns those conditions without a column of their own that a view of these attacks must name.
func ListConditionsToName(attacks []Attack) []string {
	others := lists.Map(attacks, func(a Attack) Values { return a.listOtherConditions().Without(SmoothingKey) })
	return append(ListDifferences(others...), SmoothingKey)
}

func (a Attack) listOtherConditions() Values {
	return a.Conditions.Without(ImagesKey, ImagesHash, WeightsKey, EMAKey, ThreatKey)
}

// SelectConditions returns for each of the run's attacks its settings among ListConditionsToName. They have the
// normalization exactly if it is not the run's own.
func (r *Run) SelectConditions(rows []result.Attack) []result.Settings {
	names := ListConditionsToName(lists.Map(rows, func(row result.Attack) Attack { return classifySettings(row, nil) }))
	own := r.Spec.Input()
	normalization := map[string][]float64{"mean": own.Mean, "std": own.Std}

	return lists.Map(rows, func(row result.Attack) result.Settings {
		selected := result.Settings{}
		for name, value := range row.Settings {
			isNamed := slices.Contains(names, name)
			if trained, isNormalization := normalization[name]; isNormalization && r.Spec.Mean != "" {
				var used []float64
				isNamed = json.Unmarshal(value, &used) == nil && !slices.Equal(used, trained)
			}
			if isNamed && row.Settings.Get(name) != "" {
				selected[name] = value
			}
		}
		return selected
	})
}
