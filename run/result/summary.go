package result

import (
	"encoding/json"
	"slices"
	"strings"
)

// The kinds of results.
const (
	KindAttack      = "attack"
	KindEvaluation  = "evaluation"
	KindCertificate = "certificate"
	KindExplanation = "explanation"
	KindConvolution = "convolution"
)

// Kind returns the kind of the record's results, or "" if it has none.
func (r Record) Kind() string {
	switch {
	case len(r.Attacks) > 0:
		return KindAttack
	case r.Evaluation != nil && r.Evaluation.Smoothing != nil:
		return KindCertificate
	case r.Evaluation != nil:
		return KindEvaluation
	case len(r.Explanations) > 0:
		return KindExplanation
	case r.Convolution != nil:
		return KindConvolution
	}
	return ""
}

// summarizedAttack is what a summary shows of a RecordedAttack.Row.
type summarizedAttack struct {
	AttackRow
}

func (r Record) attackRows() (rows []summarizedAttack) {
	for _, a := range r.Attacks {
		var row summarizedAttack
		if json.Unmarshal(a.Row, &row) == nil {
			rows = append(rows, row)
		}
	}
	return rows
}

// ListMethods returns the distinct methods of rows, separated by commas.
func ListMethods(rows []ExplainRow) string {
	var methods []string
	for _, row := range rows {
		if !slices.Contains(methods, row.Method) {
			methods = append(methods, row.Method)
		}
	}
	return strings.Join(methods, ", ")
}
