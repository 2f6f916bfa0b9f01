package experiment

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"

	"mp/run/result"
)

// Attack is the result of one attack on one network.
type Attack struct {
	name       string
	seed       string
	settings   values // of the algorithm
	conditions values // the images, weights and threat model: equal for all attacks of a worst case
	split      string
	norm       string
	ball       string // the norm and eps, with which the threat model starts
	isRandom   bool   // the network's predictions are
	notes      []string

	record *result.Record
	digest string // of the attacked tensors

	images          int
	clean, attacked result.ImageSet
}

// Conditions that have their own column.
const (
	imagesKey  = "images"
	imagesHash = "images_sha256"
	weightsKey = "weights"
	emaKey     = "averaged"
	threatKey  = "threat"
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

// attackRow is the part of a row of attack.json that a table reads.
type attackRow struct {
	result.AttackRow
	Warnings    []string                   `json:"warnings"`
	Settings    map[string]json.RawMessage `json:"settings"`
	Diagnostics struct {
		Randomized bool `json:"randomised"`
	} `json:"diagnostics"`
}

func parseAttack(recorded result.RecordedAttack) (Attack, error) {
	var row attackRow
	if err := json.Unmarshal(recorded.Row, &row); err != nil {
		return Attack{}, err
	}
	all := values{}
	for name, value := range row.Settings {
		all[name] = formatSetting(value)
	}
	size := (row.Images + 7) / 8
	switch {
	case row.Images < 1 || len(recorded.Clean) != size || len(recorded.Attacked) != size:
		return Attack{}, errors.New("it lacks the results of some images")
	case all[imagesHash] == "" || all["checkpoint_sha256"] == "" || all[weightsKey] == "":
		return Attack{}, errors.New("it does not identify its images and weights")
	}
	a := Attack{
		name: row.Attack, seed: all["seed"], digest: all["checkpoint_sha256"], isRandom: row.Diagnostics.Randomized || all["smoothing"] != "",
		split: all["split"], norm: row.Norm, ball: describeBall(row.Norm, row.Eps),
		images: row.Images, clean: recorded.Clean, attacked: recorded.Attacked,
		settings:   values{"steps": strconv.Itoa(row.Steps)},
		conditions: values{imagesKey: describeImages(row.Images, all["split"]), threatKey: describeThreat(row.AttackRow, all)},
	}
	for name, value := range all.without(descriptiveSettings()...) {
		if isAlgorithmSetting(name) {
			a.settings[name] = value
		} else {
			a.conditions[name] = value
		}
	}
	_ = json.Unmarshal(row.Settings["warnings"], &a.notes) // most rows have none
	for _, warning := range row.Warnings {
		a.notes = append(a.notes, row.Name()+": "+warning)
	}
	if all["enlarged_images"] != "" && all["original_pixels"] == "" {
		a.notes = append(a.notes, fmt.Sprintf("eps applies at %s px, after the images were enlarged", all["eps_size"]))
	}
	return a, nil
}

// formatSetting returns "" for a zero value, which other versions may omit.
func formatSetting(value json.RawMessage) (text string) {
	if json.Unmarshal(value, &text) == nil {
		return text
	}
	compact, _ := json.Marshal(value) // it was decoded before
	if text = string(compact); text == "0" || text == "false" {
		return ""
	}
	return text
}

func describeImages(n int, split string) string { return fmt.Sprintf("%d of %s", n, split) }

// describeBall returns text such as "linf 8/255". It does not round eps, because it is also compared.
func describeBall(norm string, eps float64) string {
	return norm + " " + shortenFraction(strconv.FormatFloat(eps, 'g', 15, 64))
}

// describeThreat returns text such as "linf 8/255 at 32 px".
func describeThreat(row result.AttackRow, settings values) string {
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

// key identifies the attack's algorithm.
func (a Attack) key() string { return a.name + " " + a.settings.key() }

// isOn reports whether the attacked weights are still the run's best or last.
func (a Attack) isOn(r *Run) bool {
	if a.record.Checkpoint != "" {
		return a.record.State != result.Outdated
	}
	return r.results.HasDigest(a.conditions[weightsKey], a.digest)
}

// parseAttacks returns the attacks of a record.
func parseAttacks(record result.Record) (attacks []Attack, err error) {
	for _, recorded := range record.Attacks {
		a, err := parseAttack(recorded)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", record.File, err)
		}
		a.record = &record
		attacks = append(attacks, a)
	}
	return attacks, nil
}

// readAttackOutput reads a folder that `mp attack --out` wrote.
func readAttackOutput(files fs.FS, folder string) ([]Attack, error) {
	record, err := result.ReadOutput(files, path.Join(folder, result.AttackFile))
	if err != nil {
		return nil, err
	}
	return parseAttacks(record)
}

// collectAttacks sets the run's attacks from its store.
func (r *Run) collectAttacks() {
	problems := slices.Clone(r.results.Problems)
	for _, record := range r.results.Records {
		isOfGrid := r.results.Plan != nil && record.Request != "" // Table.Superseded lists those
		if record.State == result.Superseded && len(record.Attacks) > 0 && !isOfGrid {
			r.notes = append(r.notes, "an earlier attack is superseded, because its images or labels have changed; `mp runs results` lists it")
		}
		if record.State != result.Current && record.State != result.Outdated {
			continue
		}
		attacks, err := parseAttacks(record)
		if err != nil {
			problems = append(problems, err)
		}
		r.attacks = append(r.attacks, attacks...)
	}
	for _, err := range problems {
		r.notes = append(r.notes, "a result is not used: "+err.Error())
	}
}
