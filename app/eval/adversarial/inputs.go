package adversarial

import (
	"context"
	"encoding/json"
	"slices"

	"mp/app/eval"
	"mp/attack/method"
	"mp/run/result"
	"mp/worker/train"
)

// requestLength is the number of hexadecimal digits of Config.Request.
const requestLength = 16

// Inputs identify the content of all that an attack reads, apart from the attacked network.
type Inputs struct {
	Rows   []RowInputs `json:"rows"`
	Others string      `json:"others"` // a digest of what rows do not record
}

// RowInputs are the fields of Settings that depend on the content of files.
type RowInputs struct {
	Images     string `json:"images_sha256"`
	Surrogate  string `json:"surrogate_sha256,omitempty"`
	Universal  string `json:"shared_sha256,omitempty"`
	Classifier string `json:"classifier_sha256,omitempty"`
	FunctionSettings
}

// FormatRequest returns the result.Record.Request of an attack on these inputs whose Config.Request is flags.
// It must not change, or existing grids would attack again.
func (in Inputs) FormatRequest(flags string) string {
	return result.Identify(flags, in)[:requestLength]
}

// MatchesRows reports whether a record was measured on these inputs, as far as its rows show.
func (in Inputs) MatchesRows(r result.Record) bool {
	return slices.EqualFunc(r.Attacks, in.Rows, func(recorded result.RecordedAttack, want RowInputs) bool {
		var row struct{ Settings RowInputs }
		err := json.Unmarshal(recorded.Row, &row)
		return err == nil && row.Settings == want
	})
}

// ReadInputs returns the inputs that Run would read for the first of c.Checkpoints.
func ReadInputs(ctx context.Context, host eval.Host, c Config) (Inputs, error) {
	if err := c.validate(); err != nil {
		return Inputs{}, err
	}
	c.Checkpoints = c.Checkpoints[:1]
	s, err := c.openSession(ctx, host)
	if err != nil {
		return Inputs{}, err
	}
	defer s.Close()

	ev := &evaluation{Config: c, loaded: map[string]*method.Method{}}
	p := planner{Config: &ev.Config, trainingThreats: trainingThreatModels(s.Networks[:1]), pixelsPerUnit: 1}
	if ev.plans, err = p.plans(); err != nil {
		return Inputs{}, err
	}
	if ev.session, err = s.Subset(c.listNetworks(0)...); err != nil {
		return Inputs{}, err
	}
	if err := ev.scan(ctx); err != nil {
		return Inputs{}, err
	}
	if err := ev.loadFunctions(ctx); err != nil {
		return Inputs{}, err
	}
	return ev.identifyInputs(ctx)
}

// completeRequest combines ev.Request, if there is one, with the inputs that the attack has read.
func (ev *evaluation) completeRequest(ctx context.Context) error {
	if ev.Request == "" {
		return nil
	}
	inputs, err := ev.identifyInputs(ctx)
	ev.Request = inputs.FormatRequest(ev.Request)
	return err
}

// identifyInputs must be called after scan and loadFunctions.
func (ev *evaluation) identifyInputs(ctx context.Context) (Inputs, error) {
	var inputs Inputs
	for _, p := range ev.plans {
		if p.isCurvePoint {
			continue
		}
		row := ev.rowSettings(p)
		inputs.Rows = append(inputs.Rows, RowInputs{
			Images: row.SHA256, Surrogate: row.Surrogate, Universal: row.Universal, Classifier: row.Classifier, FunctionSettings: row.FunctionSettings,
		})
	}

	s := ev.session
	others := []any{s.Split, s.Classes}
	for _, image := range s.Images {
		others = append(others, image.ID) // It seeds the image's random start.
	}
	if ev.Surrogate != "" {
		others = append(others, train.TeacherDigest(s.Networks[1].Network))
	}
	if trainsPerturbation := ev.Universal != "" && !ev.plans[0].fromFile; trainsPerturbation {
		training := *s
		training.Images = s.TrainingImages()
		if err := training.Hash(ctx); err != nil {
			return inputs, err
		}
		others = append(others, training.SHA256)
	}
	inputs.Others = result.Identify(others...)
	return inputs, nil
}
