package adversarial

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"mp/app/eval"
	"mp/run/result"
)

// This file builds a model card, a summary of a network's robustness for the RobustBench leaderboard.

// CardFile is the file name of the model card in the output directory, Config.Out.
const CardFile = "model-card.json"

// ModelCard is a network's robustness in the format of RobustBench's model_info/DATASET/THREAT/NAME.json. Authors, venue and the
// reported accuracy are left empty.
type ModelCard struct {
	Link           string `json:"link"`
	Name           string `json:"name"`
	Authors        string `json:"authors"`
	AdditionalData *bool  `json:"additional_data"`
	Passes         int    `json:"number_forward_passes"`
	Dataset        string `json:"dataset"`
	Venue          string `json:"venue"`
	Architecture   string `json:"architecture"`
	Eps            string `json:"eps"`
	Clean          string `json:"clean_acc"` // per cent
	Reported       string `json:"reported"`
	AutoAttack     string `json:"autoattack_acc"` // per cent
	Footnote       string `json:"footnote"`       // deviations from the standard protocol
	Unreliable     bool   `json:"unreliable"`     // the attack produced warnings

	Threat   string   `json:"threat_model"` // Linf, L2 or L1: the folder in RobustBench
	Images   int      `json:"images"`
	Settings Settings `json:"settings"`
}

// nameCardFile returns CardFile, or a name such as model-card-l2.json if there are several norms.
func (c *Config) nameCardFile(norm string) string {
	if !c.HasSeveralNorms() {
		return CardFile
	}
	return strings.TrimSuffix(CardFile, ".json") + "-" + strings.ToLower(norm) + ".json"
}

// hasModelCard reports whether p is the attack that RobustBench ranks by.
func (p plan) hasModelCard() bool { return p.name == "autoattack" }

// writesModelCard reports whether p's card is written. That of a transfer attack would mislead.
func (c *Config) writesModelCard(p plan) bool { return p.hasModelCard() && c.Surrogate == "" }

// modelCard returns the card of the network that ev attacks, the first of its session. row is the
// summarised result of AutoAttack, in which Clean1 and Top1 are the top-1 accuracies before and after
// the attack. The footnote lists the deviations from AutoAttack's standard protocol, and all warnings.
func (ev *evaluation) modelCard(row Row) ModelCard {
	n := ev.session.Networks[0]
	return ModelCard{
		Name: eval.Stem(n.Path), Passes: 1, Dataset: filepath.Base(filepath.Clean(ev.Data[0])), Architecture: n.Arch,
		Eps: result.FormatEps(row.Eps), Clean: fmt.Sprintf("%.2f", row.Clean1), AutoAttack: fmt.Sprintf("%.2f", row.Top1),
		Footnote:   strings.Join(slices.Concat(ev.deviations(row), row.Warnings, ev.session.Warnings), "; "),
		Unreliable: len(row.Warnings) > 0,
		Threat:     strings.ToUpper(row.Norm[:1]) + row.Norm[1:], Images: row.Images, Settings: row.Settings,
	}
}
