package tensorboard

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"mp/run/job"
	"mp/run/metrics"
)

// This file writes the data for TensorBoard's HParams tab: a run's hyperparameters, and the scalars that are its
// results. The messages are defined in tensorboard/plugins/hparams/plugin_data.proto and api.proto. They are
// stored in the parent directory of the train and val runs, whose names are relative to that directory.

const hparamsRun = "." // the TensorBoard run that holds the hyperparameters

// Protobuf field numbers, and the values of the DataType enum.
const (
	valueMetadata = 9
	valueTensor   = 8

	dataExperiment = 2
	dataStart      = 3

	typeText   = 1
	typeBool   = 2
	typeNumber = 3
)

// maxHParamLen is the maximum length of a string hyperparameter. Longer ones are replaced by a hash.
const maxHParamLen = 200

// resultMetrics returns the run, tag and display name of each scalar by which the tab compares
// runs.
func resultMetrics() [][3]string {
	return [][3]string{
		{valRun, "data/top1_accuracy", "top-1"}, {valRun, "data/top5_accuracy", "top-5"}, {valRun, "data/loss", "loss"},
		{valRun, "data/robust_top1_accuracy", "top-1 under attack"}, {trainRun, "data/training_loss", "training loss"},
	}
}

// hparamsValues returns the summary values that record the options of a starting job.
func hparamsValues(at time.Time, s metrics.Start) []tagValue {
	var options map[string]any
	if json.Unmarshal(s.Job, &options) != nil || len(options) == 0 {
		return nil
	}
	addOmittedOptions(options)

	var experiment, session []byte // the plugin's Experiment and SessionStartInfo messages
	for _, name := range orderedOptions(options) {
		var kind uint64
		var v []byte // google.protobuf.Value
		switch x := options[name].(type) {
		case float64:
			kind = typeNumber
			v = protowire.AppendFixed64(protowire.AppendTag(nil, 2, protowire.Fixed64Type), math.Float64bits(x))
		case string:
			if len(x) > maxHParamLen {
				x = fmt.Sprintf("%.4x", sha256.Sum256([]byte(x)))
			}
			kind = typeText
			v = stringField(3, x)
		case bool:
			kind = typeBool
			v = appendVarint(nil, 4, protowire.EncodeBool(x))
		default:
			continue
		}
		info := appendVarint(stringField(1, name), 4, kind)
		experiment = appendMessage(experiment, 4, info)
		session = appendMessage(session, 1, appendMessage(stringField(1, name), 2, v)) // a map entry
	}

	for _, r := range resultMetrics() {
		name := append(stringField(1, r[0]), stringField(2, r[1])...)
		experiment = appendMessage(experiment, 5, append(appendMessage(nil, 1, name), stringField(3, r[2])...))
	}
	return []tagValue{
		pluginValue("_hparams_/experiment", dataExperiment, experiment),
		pluginValue("_hparams_/session_start_info", dataStart, appendTimestamp(session, 5, at)),
	}
}

// orderedOptions returns the names of a job's options, most important first. TensorBoard shows only
// the first five by default.
func orderedOptions(options map[string]any) []string {
	first := []string{"model", "epochs", "lr", "batch-size", "adversarial"}
	rest := slices.DeleteFunc(slices.Sorted(maps.Keys(options)), func(name string) bool { return slices.Contains(first, name) })
	return append(slices.DeleteFunc(first, func(name string) bool { return options[name] == nil }), rest...)
}

// addOmittedOptions adds the zero values that a job's JSON omits, because TensorBoard takes its columns from a single run.
func addOmittedOptions(options map[string]any) {
	for _, o := range job.Options() {
		if _, isPresent := options[o.Name]; isPresent || o.Hidden {
			continue
		}
		var zero any
		if text, err := json.Marshal(o.Field(&job.Spec{})); err == nil && json.Unmarshal(text, &zero) == nil {
			options[o.Name] = zero
		}
	}
}

// pluginValue wraps a message for the HParams plugin in a summary value. It adds a dummy tensor,
// because TensorBoard skips values without data.
func pluginValue(tag string, field protowire.Number, message []byte) tagValue {
	plugin := appendMessage(stringField(1, "hparams"), 2, appendMessage(nil, field, message))
	one := appendMessage(nil, 2, appendVarint(nil, 1, 1)) // a dimension of size 1
	tensor := appendMessage(appendVarint(nil, 1, 1), 2, one)
	tensor = protowire.AppendFixed32(protowire.AppendTag(tensor, 5, protowire.Fixed32Type), 0)
	return tagValue{tag, appendMessage(appendMessage(nil, valueTensor, tensor), valueMetadata, appendMessage(nil, 1, plugin))}
}

func appendMessage(b []byte, field protowire.Number, message []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, field, protowire.BytesType), message)
}

func appendVarint(b []byte, field protowire.Number, value uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.VarintType), value)
}

func stringField(field protowire.Number, s string) []byte {
	return appendMessage(nil, field, []byte(s))
}

func appendTimestamp(b []byte, field protowire.Number, at time.Time) []byte {
	return protowire.AppendFixed64(protowire.AppendTag(b, field, protowire.Fixed64Type), math.Float64bits(float64(at.UnixMicro())/1e6))
}
