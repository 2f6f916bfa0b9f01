package hub

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"mp/data/input"
)

// The keys of timm's configuration. model_args go to the model's constructor, which rejects unknown ones.
const (
	timmKeys = "architecture num_classes num_features global_pool model_args pretrained_cfg label_names label_descriptions labels"
	// do_pooling applies only to the wrapper without a classifier.
	timmWrapperKeys   = "do_pooling"
	pretrainedCfgKeys = `architecture input_size fixed_input_size interpolation crop_pct crop_mode mean std
		num_classes label_offset label_names label_descriptions`
	// These describe the origin and structure of the model. The test_ sizes apply only on request in timm.
	irrelevantCfgKeys = `url file hf_hub_id hf_hub_filename source tag custom_load pool_size first_conv classifier min_input_size
		test_input_size test_crop_pct test_pool_size license description origin_url paper_name paper_ids notes`
)

// timmInput is the preprocessing in timm's pretrained_cfg.
type timmInput struct {
	InputSize      []int   `json:"input_size"`
	FixedInputSize bool    `json:"fixed_input_size"`
	CropPct        float64 `json:"crop_pct"`
	CropMode       string  `json:"crop_mode"`
	Interpolation  string  `json:"interpolation"`
	Mean           numbers `json:"mean"`
	Std            numbers `json:"std"`
}

// timmArgs are the model_args that override pretrained_cfg.
type timmArgs struct {
	InChans       int     `json:"in_chans"`
	ImgSize       numbers `json:"img_size"`
	DynamicSize   bool    `json:"dynamic_img_size"`
	StrictImgSize bool    `json:"strict_img_size"`
	UseNaFlex     bool    `json:"use_naflex"`
}

// pretrainedCfg returns a copy of a configuration's pretrained_cfg. timm's original format has its keys at the top level.
func pretrainedCfg(config map[string]any) map[string]any {
	if config["pretrained_cfg"] == nil {
		return withoutNulls(config)
	}
	return withoutNulls(config["pretrained_cfg"])
}

// readTimmInput returns a configuration's preprocessing, with timm's defaults and the overrides of model_args.
func readTimmInput(config map[string]any) (timmInput, error) {
	c := timmInput{InputSize: []int{3, 224, 224}}
	args := timmArgs{StrictImgSize: true}
	err := cmp.Or(decodeValue("pretrained_cfg", pretrainedCfg(config), &c), decodeValue("model_args", withoutNulls(config["model_args"]), &args))
	if err == nil && len(c.InputSize) != 3 {
		err = fmt.Errorf("%w: input_size is %v, expected channels, height and width", ErrModel, c.InputSize)
	}
	if err != nil {
		return c, err
	}
	c.InputSize[0] = cmp.Or(args.InChans, c.InputSize[0])
	acceptsAnySize := args.DynamicSize || !args.StrictImgSize || args.UseNaFlex
	if c.FixedInputSize = c.FixedInputSize && !acceptsAnySize; c.FixedInputSize && len(args.ImgSize) > 0 {
		c.InputSize[1] = int(args.ImgSize[0])
		c.InputSize[2] = int(args.ImgSize[len(args.ImgSize)-1])
	}
	return c, nil
}

// readTimmConfig returns the preprocessing and class labels of a timm model, which transformers may have saved as
// a timm_wrapper. It reduces s.config to the keys that determine the graph.
func (s *source) readTimmConfig() (in input.Spec, labels any, err error) {
	config := s.config
	cfg := pretrainedCfg(s.config)
	if config["pretrained_cfg"] == nil {
		s.warnOfUnknownKeys(ConfigFile, config, timmKeys, timmWrapperKeys, genericKeys, pretrainedCfgKeys, irrelevantCfgKeys)
	} else {
		s.warnOfUnknownKeys(ConfigFile, config, timmKeys, timmWrapperKeys, genericKeys)
		s.warnOfUnknownKeys("pretrained_cfg", cfg, pretrainedCfgKeys, irrelevantCfgKeys)
	}
	if cfg["input_size"] == nil {
		s.warn("%s has no input_size: using timm's default of 224 px", ConfigFile)
	}
	if _, isObject := config["model_args"].(map[string]any); !isObject && config["model_args"] != nil {
		return in, nil, fmt.Errorf("%w: model_args must be an object", ErrModel)
	}
	c, err := readTimmInput(config)
	if err != nil {
		return in, nil, err
	}
	for _, candidate := range []any{config["id2label"], config["labels"], cfg["label_names"], config["label_names"]} {
		if candidate != nil {
			labels = candidate
		}
	}
	args := withoutNulls(config["model_args"])
	if count, ok := args["num_classes"]; ok && config["num_classes"] != nil && fmt.Sprint(count) != fmt.Sprint(config["num_classes"]) {
		s.warn("num_classes is %v, but %v in model_args, for which timm would discard the trained head: mp keeps it", config["num_classes"], count)
	}
	s.config = timmGraphConfig(config, c)
	in, err = c.spec()
	return in, labels, err
}

// timmGraphConfig returns the keys of config that determine the graph. It omits the model_args that timm records for
// every model, if they have their default values.
func timmGraphConfig(config map[string]any, c timmInput) map[string]any {
	name, _, _ := strings.Cut(fmt.Sprint(config["architecture"]), ".") // a tag names weights
	args := withoutNulls(config["model_args"])
	out := map[string]any{"architecture": name, "model_args": args}
	for _, pool := range []any{config["global_pool"], args["global_pool"]} {
		if pool != nil {
			out["global_pool"] = pool
		}
	}

	delete(args, "global_pool")
	delete(args, "num_classes") // the weights determine it
	delete(args, "in_chans")
	if c.InputSize[0] != 3 {
		args["in_chans"] = c.InputSize[0]
	}
	if c.FixedInputSize { // the graph's size is compared with the input's
		delete(args, "img_size")
	}
	if offset, _ := pretrainedCfg(config)["label_offset"].(float64); offset > 0 { // the Python converter implements it
		args["label_offset"] = offset
	}
	return out
}

// spec converts timm's preprocessing settings to an input specification.
func (c timmInput) spec() (input.Spec, error) {
	in := input.Spec{Size: c.InputSize[1], Channels: c.InputSize[0], Interpolation: cmp.Or(c.Interpolation, input.Bicubic)}
	switch {
	case c.InputSize[1] != c.InputSize[2]:
		return in, fmt.Errorf("%w: input_size is %v, but mp needs square images", ErrModel, c.InputSize)
	case !slices.Contains([]string{"", "center", input.Squash}, c.CropMode):
		return in, fmt.Errorf("%w: crop_mode %q is not supported", ErrModel, c.CropMode)
	case in.Interpolation == input.Random:
		return in, fmt.Errorf("%w: interpolation %q is not supported for evaluation", ErrModel, in.Interpolation)
	case c.CropMode == input.Squash:
		in.Fit = input.Squash
	}
	in.Resize = int(float64(in.Size) / cmp.Or(c.CropPct, 0.875))
	in.Mean = forChannels(c.Mean, in.Channels)
	in.Std = forChannels(c.Std, in.Channels)
	return in, nil
}

// forChannels averages three statistics for a model with one channel, as timm does.
func forChannels(values []float64, channels int) []float64 {
	if channels == 1 && len(values) == 3 {
		return []float64{(values[0] + values[1] + values[2]) / 3}
	}
	return values
}

// timmConfig returns the config.json of m. Only the architecture and its arguments come from the original one.
func (m folderModel) timmConfig() (map[string]any, error) {
	original, err := readTimmInput(m.original)
	if err != nil {
		return nil, err
	}

	args := withoutNulls(m.original["model_args"])
	delete(args, "num_classes") // it would override the top-level key, and transformers would pass it twice
	if pool := m.original["global_pool"]; pool != nil && args["global_pool"] == nil {
		args["global_pool"] = pool // timm ignores the top-level key
	}
	if m.in.Channels != 3 {
		args["in_chans"] = m.in.Channels
	}
	if m.fixedSize { // the position embeddings may have been resampled for it
		original.InputSize[1] = m.in.Size
		original.InputSize[2] = m.in.Size
	}
	if original.FixedInputSize {
		args["img_size"] = original.InputSize[1:]
	}

	cfg := selectKeys(pretrainedCfg(m.original), "first_conv classifier license origin_url paper_name paper_ids")
	maps.Copy(cfg, map[string]any{
		"num_classes": m.outputs, "input_size": []int{m.in.Channels, m.in.Size, m.in.Size}, "mean": m.in.Mean, "std": m.in.Std,
		"fixed_input_size": original.FixedInputSize && original.InputSize[1] == m.in.Size,
		"interpolation":    m.in.Interpolation, "crop_pct": cropPct(m.in), "crop_mode": cmp.Or(m.in.Canonical().Fit, "center"),
	})

	config := selectKeys(m.original, "architecture num_features model_type")
	maps.Copy(config, withoutNulls(map[string]any{
		"num_classes": m.outputs, "global_pool": args["global_pool"], "model_args": args, "pretrained_cfg": cfg, "problem_type": m.problemType(),
	}))
	if m.classes != nil {
		config["label_names"] = m.classes
	}
	if config["model_type"] != nil {
		config["architectures"] = []string{"TimmWrapperForImageClassification"}
		if m.outputs == 0 {
			config["architectures"] = []string{"TimmWrapperModel"}
		}
	}
	return config, nil
}

// selectKeys returns the values of the space-separated keys that are not null.
func selectKeys(values map[string]any, keys string) map[string]any {
	out := map[string]any{}
	for key := range strings.FieldsSeq(keys) {
		out[key] = values[key]
	}
	return withoutNulls(out)
}

// cropPct returns the crop_pct for which timm, which rounds down, resizes to the specification's
// short side.
func cropPct(in input.Spec) float64 {
	if in.ShortSide() == in.Size {
		return 1
	}
	return float64(in.Size) / (float64(in.Resize) + 0.5)
}
