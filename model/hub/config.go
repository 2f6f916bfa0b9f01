package hub

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"mp/data/input"
	"mp/internal/bounded"
	"mp/internal/plain"
	"mp/run/checkpoint"
)

// Every key of a configuration is implemented, listed as irrelevant, or reported: as an error if mp cannot compute
// the model, else in a warning.

// maxJSONBytes limits a configuration or an index of shards.
const maxJSONBytes = 64 << 20

// source is a model as published: its configuration and the location of its weights.
type source struct {
	library   string                     // input.Timm or input.Transformers
	config    map[string]any             // as it is compared with those of the embedded graphs
	rawConfig map[string]json.RawMessage // with its original spelling: transformers rejects 1 for 1.0
	weights   []string                   // paths: one file, or the shards
	images    checkpoint.Images          // class names, preprocessing and the meaning of the outputs
	warnings  []string
}

// findFunc returns the path of the first of the named files that exists, downloading it if necessary.
type findFunc func(names ...string) (string, error)

func (s *source) warn(format string, args ...any) {
	s.warnings = append(s.warnings, fmt.Sprintf(format, args...))
}

// warnOfUnknownKeys reports the keys that have a value but are in none of the space-separated lists.
func (s *source) warnOfUnknownKeys(where string, values map[string]any, lists ...string) {
	known := strings.Fields(strings.Join(lists, " "))
	unknown := slices.DeleteFunc(slices.Sorted(maps.Keys(values)), func(key string) bool {
		return values[key] == nil || slices.Contains(known, key)
	})
	if len(unknown) > 0 {
		s.warn("ignoring unknown keys in %s: %s", where, plain.JoinTruncated(unknown, 20))
	}
}

// classConfigKeys returns the configuration keys that describe the classes.
func classConfigKeys() []string {
	return []string{"id2label", "label2id", "num_labels", "label_names", "label_descriptions", "labels"}
}

// genericKeys are those of every transformers configuration, in current and earlier versions. Apart from the ones
// that readSource reads, they concern storage, the form of the outputs, attention kernels and text generation.
const genericKeys = `model_type architectures id2label label2id num_labels problem_type transformers_weights image_processor_type
	transformers_version _name_or_path name_or_path _commit_hash _num_labels dtype torch_dtype use_bfloat16 torchscript tf_legacy_loss
	return_dict output_hidden_states output_attentions chunk_size_feed_forward gradient_checkpointing finetuning_task task_specific_params
	attn_implementation _attn_implementation _attn_implementation_autoset _attn_implementation_internal pruned_heads function_to_apply
	initializer_range out_features out_indices _out_features _out_indices stage_names encoder_stride pooler_output_size pooler_act
	is_encoder_decoder is_decoder add_cross_attention cross_attention_hidden_size tie_encoder_decoder tie_word_embeddings tokenizer_class prefix
	bos_token_id eos_token_id pad_token_id sep_token_id decoder_start_token_id forced_bos_token_id forced_eos_token_id bad_words_ids
	max_length min_length do_sample early_stopping num_beams num_beam_groups diversity_penalty temperature top_k top_p typical_p
	repetition_penalty length_penalty no_repeat_ngram_size encoder_no_repeat_ngram_size num_return_sequences output_scores
	return_dict_in_generate remove_invalid_values exponential_decay_length_penalty suppress_tokens begin_suppress_tokens`

// readJSON decodes the file at path into each of the values.
func readJSON(path string, into ...any) error {
	text, err := bounded.ReadFile(path, maxJSONBytes)
	if errors.Is(err, bounded.ErrLimit) {
		return fmt.Errorf("%w: %s exceeds the limit of %d MiB", ErrModel, path, maxJSONBytes>>20)
	} else if err != nil {
		return fmt.Errorf("%w: %w", ErrModel, err)
	}
	for _, v := range into {
		if err == nil {
			err = json.Unmarshal(text, v)
		}
	}
	if err != nil {
		return fmt.Errorf("%w: read %s: %w", ErrModel, path, err)
	}
	return nil
}

// decodeValue stores a decoded JSON value in a struct. Keys that are null keep the struct's defaults, as in both libraries.
func decodeValue(where string, values map[string]any, into any) error {
	text, err := json.Marshal(withoutNulls(values))
	if err == nil {
		err = json.Unmarshal(text, into)
	}
	if err != nil {
		return fmt.Errorf("%w: read %s: %w", ErrModel, where, err)
	}
	return nil
}

// withoutNulls returns a copy of a JSON object without its null values. It is empty if object is something else.
func withoutNulls(object any) map[string]any {
	values, _ := object.(map[string]any)
	values = maps.Collect(maps.All(values))
	maps.DeleteFunc(values, func(_ string, v any) bool { return v == nil })
	return values
}

// numbers is a JSON number or a list of them.
type numbers []float64

func (n *numbers) UnmarshalJSON(text []byte) error {
	if *n = (numbers{0}); json.Unmarshal(text, &(*n)[0]) == nil {
		return nil
	}
	return json.Unmarshal(text, (*[]float64)(n))
}

// readSource reads a model's configuration, class names and preprocessing, and locates its weights.
// The weights are fetched last, so that an unsupported model fails early.
func readSource(find findFunc) (s source, err error) {
	path, err := find(ConfigFile)
	if err != nil {
		return s, err
	}
	var config struct {
		Architecture string
		ModelType    string `json:"model_type"`
		ProblemType  string `json:"problem_type"`
		WeightsFile  string `json:"transformers_weights"`
	}
	if err := readJSON(path, &s.config, &s.rawConfig, &config); err != nil {
		return s, err
	}

	var in input.Spec
	var labels any
	switch {
	case s.config["auto_map"] != nil:
		err = fmt.Errorf("%w: it needs code from its repository, which mp never runs: load it in Python and call mp_trainer.export", ErrModel)
	case s.config["quantization_config"] != nil:
		err = fmt.Errorf("%w: it has a quantization_config, and mp reads floating-point weights only: use the model that it was made from", ErrModel)
	case config.Architecture != "":
		s.library = input.Timm
		in, labels, err = s.readTimmConfig()
	case config.ModelType != "":
		s.library = input.Transformers
		labels = s.config["id2label"]
		in, err = s.readProcessor(find)
	default:
		err = fmt.Errorf("%w: %s is neither timm's nor transformers': load the model in Python and call mp_trainer.export",
			ErrModel, ConfigFile)
	}
	if err != nil {
		return s, err
	}

	in.Preprocessor = s.library
	in.Orientation, _ = s.config[orientationKey].(string)
	in = in.WithDefaults(input.Default(0))
	if in.Resize == in.Size {
		in.Resize = 0
	}
	if err := in.Validate(); err != nil {
		return s, fmt.Errorf("%w: its preprocessing is not supported (%v): export it with mp_trainer.export and other arguments",
			ErrModel, err)
	}

	s.images = checkpoint.Images{Classes: s.readClassNames(labels)}.WithInput(in)
	switch config.ProblemType {
	case "", "single_label_classification":
	case multiLabel:
		s.images.Output = checkpoint.OutputSigmoid
	case "regression":
		s.images.Output = checkpoint.OutputRegression
	default:
		return s, fmt.Errorf("%w: problem_type %q is not supported", ErrModel, config.ProblemType)
	}

	s.weights, err = findWeights(find, config.WeightsFile)
	return s, err
}

// multiLabel is the problem_type of a model whose logits are independent.
const multiLabel = "multi_label_classification"

// readClassNames converts a list of names, or an object with one for each index. Repeated names, such as ImageNet's
// two cranes, get their index appended. It returns nil for placeholders.
func (s *source) readClassNames(labels any) (names []string) {
	list, _ := labels.([]any)
	if byIndex, ok := labels.(map[string]any); ok {
		for i := range len(byIndex) {
			list = append(list, byIndex[strconv.Itoa(i)])
		}
	}
	seen := map[string]bool{}
	placeholders := 0
	for i, label := range list {
		if label == nil || label == "" {
			s.warn("%s has no name for class %d: ignoring its class names", ConfigFile, i)
			return nil
		}
		name := fmt.Sprint(label)
		if name == placeholderName(i) {
			placeholders++
		}
		for seen[name] {
			name = fmt.Sprintf("%s (%d)", name, i)
		}
		names = append(names, name)
		seen[name] = true
	}
	if placeholders == len(names) {
		return nil
	}
	return names
}

// placeholderName is transformers' name for a class without one.
func placeholderName(class int) string { return "LABEL_" + strconv.Itoa(class) }
