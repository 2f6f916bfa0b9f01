package stored

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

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

// isAlgorithmSetting reports whether a row's setting describes how the attack searches. A setting that is neither
// this nor in descriptiveSettings is a condition, so that a new one separates results by default.
func isAlgorithmSetting(name string) bool {
	known := strings.Fields("goal step_size restarts loss start eot rivals course surrogate_sha256 shared_sha256")
	return slices.Contains(known, name) || strings.HasPrefix(name, "function")
}

// descriptiveSettings returns the settings that differ between comparable results, or that others stand for.
func descriptiveSettings() []string {
	return strings.Fields(`seed epoch checkpoint_sha256 version batch_size every_step warnings surrogate function
		split split_images image_list eps_size original_pixels original_size enlarged_images`)
}

// NewAttack returns an error if the attack cannot be part of a WorstCase.
func NewAttack(row result.Attack, record *result.Record) (Attack, error) {
	all := Values{}
	for name := range row.Settings {
		all[name] = row.Settings.Get(name)
	}
	switch {
	case !row.HasOutcomes():
		return Attack{}, errors.New("it lacks the results of some images")
	case all[ImagesHash] == "" || all["checkpoint_sha256"] == "" || all[WeightsKey] == "":
		return Attack{}, errors.New("it does not identify its images and weights")
	}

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
	return a, nil
}

func DescribeImages(n int, split string) string { return fmt.Sprintf("%d of %s", n, split) }

// describeBall returns text such as "linf 8/255". It does not round eps, because it is also compared.
func describeBall(norm string, eps float64) string {
	return norm + " " + shortenFraction(strconv.FormatFloat(eps, 'g', 15, 64))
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

// Key identifies the attack's algorithm.
func (a Attack) Key() string { return a.Algorithm() + " " + a.Search.Key() }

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
