package stored

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"mp/internal/lists"
	"mp/run/result"
)

// Attack is a stored attack, with what decides whether it can be combined or compared with another.
type Attack struct {
	result.Attack
	Record *result.Record

	Search     Values // of the algorithm
	Conditions Values // the images, weights and threat model: equal for all attacks of a worst case
	ball       string // the norm and eps, with which the threat model starts
	notes      []string
}

// Conditions that have their own column.
const (
	ImagesKey  = "images"
	ImagesHash = "images_sha256"
	WeightsKey = "weights"
	EMAKey     = "averaged"
	ThreatKey  = "threat"
)

const stepSizeKey = "step_size"

// isAlgorithmSetting reports whether a row's setting describes how the attack searches. A setting that is neither
// this nor in descriptiveSettings is a condition, so that a new one separates results by default.
func isAlgorithmSetting(name string) bool {
	switch name {
	case "goal", stepSizeKey, "restarts", "loss", "start", "eot", "rivals", "course", "surrogate_sha256", "shared_sha256":
		return true
	}
	return strings.HasPrefix(name, "function")
}

// descriptiveSettings returns the settings that differ between comparable results, or that others stand for.
func descriptiveSettings() []string {
	return strings.Fields(`seed epoch checkpoint_sha256 version batch_size search_precision every_step warnings surrogate function
		split split_images image_list eps_size original_pixels original_size enlarged_images`)
}

// NewAttack returns an error if the attack cannot be part of a WorstCase.
func NewAttack(row result.Attack, record *result.Record) (Attack, error) {
	get := row.Settings.Get
	switch {
	case !row.HasOutcomes():
		return Attack{}, errors.New("it lacks the results of some images")
	case get(ImagesHash) == "" || get("checkpoint_sha256") == "" || get(WeightsKey) == "":
		return Attack{}, errors.New("it does not identify its images and weights")
	}
	return classifySettings(row, record), nil
}

// classifySettings is NewAttack for any row, such as a point of a curve.
func classifySettings(row result.Attack, record *result.Record) Attack {
	all := make(Values, len(row.Settings))
	for name := range row.Settings {
		all[name] = row.Settings.Get(name)
	}
	all[stepSizeKey] = shortenFraction(all[stepSizeKey])

	a := Attack{
		Attack: row, Record: record, ball: describeBall(row.Norm, row.Eps), notes: row.Settings.ListWarnings(),
		Search:     Values{"steps": strconv.Itoa(row.Steps)},
		Conditions: Values{ImagesKey: DescribeImages(row.Images, all["split"]), ThreatKey: describeThreat(row.AttackRow, all)},
	}

	for name, value := range all.Without(descriptiveSettings()...) {
		if isAlgorithmSetting(name) {
			a.Search[name] = value
		} else {
			a.Conditions[name] = value
		}
	}

	for _, warning := range row.Warnings {
		a.notes = append(a.notes, row.Name()+": "+warning)
	}
	if all["enlarged_images"] != "" && all["original_pixels"] == "" {
		a.notes = append(a.notes, fmt.Sprintf("eps applies at %s px, after the images were enlarged", all["eps_size"]))
	}
	return a
}

func DescribeImages(n int, split string) string { return fmt.Sprintf("%d of %s", n, split) }

// describeBall returns text such as "linf 8/255". It is also compared, so it keeps more digits than a user types.
func describeBall(norm string, eps float64) string {
	if fraction := shortenFraction(strconv.FormatFloat(eps, 'g', 15, 64)); strings.Contains(fraction, "/") {
		return norm + " " + fraction
	}
	return norm + " " + strconv.FormatFloat(eps, 'g', 6, 64)
}

// describeThreat returns text such as "linf 8/255 at 32 px".
func describeThreat(row result.AttackRow, settings Values) string {
	text := fmt.Sprintf("%s at %s px", describeBall(row.Norm, row.Eps), cmp.Or(settings["eps_size"], settings["size"]))
	if row.Unit != "pixel" {
		text += ", unit " + cmp.Or(row.Unit, "unknown")
	}
	if settings["original_pixels"] != "" {
		text += ", original pixels"
	}
	if row.ExceedsEps() {
		text += ", not projected"
	}
	return text
}

// ListWarnings returns the reasons not to trust the attack's figures.
func (a Attack) ListWarnings() []string { return a.notes }

// IsUntargetedAndDirect reports whether the attack has neither a target nor a surrogate, which make a model appear more robust.
func (a Attack) IsUntargetedAndDirect() bool {
	return a.Search["goal"] == "untargeted" && a.Search["surrogate_sha256"] == ""
}

// Key identifies the attack's algorithm.
func (a Attack) Key() string { return a.Algorithm() + " " + a.Search.Key() }

// Describe returns text such as "pgd (steps 10)". It has the named settings of Search, and any that weaken the attack.
func (a Attack) Describe(settings ...string) string {
	names := append([]string{"surrogate_sha256"}, settings...)
	if steps := a.Search["steps"]; steps != "0" && (steps != "1" || a.rankAlgorithm() > singleStepRank) {
		names = append(names, "steps")
	}
	if a.Search["goal"] != "untargeted" {
		names = append(names, "goal")
	}
	slices.Sort(names)

	if details := a.Search.Describe(slices.Compact(names)); details != "" {
		return a.Algorithm() + " (" + details + ")"
	}
	return a.Algorithm()
}

// DescribeAttacks describes each attack, with the settings in which it differs from others of its algorithm.
func DescribeAttacks(attacks []Attack) []string {
	differing := map[string][]string{}
	for _, same := range lists.GroupBy(attacks, Attack.Algorithm) {
		differing[same[0].Algorithm()] = ListDifferences(lists.Map(same, func(a Attack) Values { return a.Search })...)
	}
	return lists.Map(attacks, func(a Attack) string { return a.Describe(differing[a.Algorithm()]...) })
}

// DescribeThreatWithoutBall returns text such as "eps at 32 px".
func (a Attack) DescribeThreatWithoutBall() string {
	return "eps" + a.Conditions[ThreatKey][len(a.ball):]
}

// RepetitionKey is equal for exact repetitions on one run.
func (a Attack) RepetitionKey() string { return a.Conditions.Key() + a.Key() + a.Settings.Get("seed") }

// ListAttacks returns the attacks of a record, or an error if one of them cannot be part of a WorstCase.
func ListAttacks(record result.Record) (attacks []Attack, err error) {
	rows, err := record.ListAttacks()
	for _, row := range rows {
		a, err := NewAttack(row, &record)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", record.File, err)
		}
		attacks = append(attacks, a)
	}
	return attacks, err
}
