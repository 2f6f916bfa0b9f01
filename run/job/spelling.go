package job

import (
	"encoding/json"
	"regexp"
	"strconv"
	"strings"
)

// This file accepts the spellings that users know from other tools. Jobs store the canonical form.

var (
	cudaDevice   = regexp.MustCompile(`^cuda(?::(\d+))?$`)
	durationDays = regexp.MustCompile(`^(\d+(?:\.\d+)?)d(.*)$`)
)

// CanonicalDevice converts PyTorch's cuda and cuda:N to a GPU index. It returns other text unchanged.
func CanonicalDevice(text string) string {
	m := cudaDevice.FindStringSubmatch(text)
	switch {
	case m == nil:
		return text
	case m[1] == "":
		return "0"
	}
	return m[1]
}

// CanonicalDuration converts the days of a duration such as 7d or 1d12h to hours, for
// time.ParseDuration. It returns other text unchanged.
func CanonicalDuration(text string) string {
	m := durationDays.FindStringSubmatch(text)
	if m == nil {
		return text
	}
	days, _ := strconv.ParseFloat(m[1], 64) // an overflow gives +Inf, which is not a duration
	return strconv.FormatFloat(24*days, 'f', -1, 64) + "h" + m[2]
}

// timmModels lists common architectures with timm's default weights.
const timmModels = `resnet26.bt_in1k resnet34.a1_in1k resnet101.a1h_in1k resnet152.a1h_in1k resnext50_32x4d.a1h_in1k
	resnext101_32x8d.tv_in1k wide_resnet50_2.racm_in1k wide_resnet101_2.tv_in1k vgg11.tv_in1k vgg13.tv_in1k vgg16.tv_in1k
	vgg19.tv_in1k vgg16_bn.tv_in1k vgg19_bn.tv_in1k densenet121.ra_in1k densenet161.tv_in1k densenet169.tv_in1k
	densenet201.tv_in1k inception_v3.tv_in1k mobilenetv2_100.ra_in1k mobilenetv3_small_100.lamb_in1k
	mobilenetv3_large_100.ra_in1k efficientnet_b0.ra_in1k efficientnet_b1.ra4_e3600_r240_in1k efficientnet_b2.ra_in1k
	efficientnet_b3.ra2_in1k efficientnet_b4.ra2_in1k efficientnetv2_rw_s.ra2_in1k regnety_016.tv2_in1k
	convnext_tiny.in12k_ft_in1k convnext_small.in12k_ft_in1k convnext_base.fb_in22k_ft_in1k convnext_large.fb_in22k_ft_in1k
	vit_tiny_patch16_224.augreg_in21k_ft_in1k vit_small_patch16_224.augreg_in21k_ft_in1k
	vit_base_patch16_224.augreg2_in21k_ft_in1k vit_base_patch32_224.augreg_in21k_ft_in1k
	vit_large_patch16_224.augreg_in21k_ft_in1k deit_tiny_patch16_224.fb_in1k deit_small_patch16_224.fb_in1k
	deit_base_patch16_224.fb_in1k swin_tiny_patch4_window7_224.ms_in1k swin_small_patch4_window7_224.ms_in22k_ft_in1k
	swin_base_patch4_window7_224.ms_in22k_ft_in1k resnet18.a1_in1k resnet50.a1_in1k`

// torchvisionNames maps torchvision's names to timm's, where they differ. Keys are in the form of
// foldModelName.
func torchvisionNames() map[string]string {
	return map[string]string{
		"mobilenetv2": "mobilenetv2_100", "mobilenetv3small": "mobilenetv3_small_100", "mobilenetv3large": "mobilenetv3_large_100",
		"efficientnetv2s": "efficientnetv2_rw_s", "vitb16": "vit_base_patch16_224", "vitb32": "vit_base_patch32_224",
		"vitl16": "vit_large_patch16_224", "swint": "swin_tiny_patch4_window7_224", "swins": "swin_small_patch4_window7_224",
		"swinb": "swin_base_patch4_window7_224",
	}
}

// timmTag matches a timm name with the tag of its weights, such as resnet34.a2_in1k.
var timmTag = regexp.MustCompile(`^\w+\.(\w+_)?in\d+k\w*$`)

func foldModelName(name string) string {
	return strings.NewReplacer("_", "", "-", "").Replace(strings.ToLower(name))
}

// TimmName returns the Hugging Face name of the pretrained model that timm or torchvision calls
// name, or "" if that is not a common one.
func TimmName(name string) string {
	if timmTag.MatchString(name) {
		return "timm/" + name
	}
	wanted := foldModelName(name)
	if renamed, ok := torchvisionNames()[wanted]; ok {
		wanted = foldModelName(renamed)
	}
	for model := range strings.FieldsSeq(timmModels) {
		if architecture, _, _ := strings.Cut(model, "."); foldModelName(architecture) == wanted {
			return "timm/" + model
		}
	}
	return ""
}

// PathSeparator separates the paths in the value of a repeated flag.
const PathSeparator = "\n"

// SplitPaths returns the paths in such a value, or in one that canonicalPaths returned.
func SplitPaths(value string) []string {
	var paths []string
	if json.Unmarshal([]byte(value), &paths) == nil && len(paths) > 1 {
		return paths
	}
	return strings.FieldsFunc(value, func(r rune) bool { return string(r) == PathSeparator })
}

// JoinPaths is the inverse of SplitPaths.
func JoinPaths(paths []string) string { return canonicalPaths(strings.Join(paths, PathSeparator)) }

// canonicalPaths returns one path as it is, and several as a JSON array. A job cannot contain
// PathSeparator, because coordinators replace control characters.
func canonicalPaths(value string) string {
	paths := SplitPaths(value)
	if len(paths) < 2 {
		return value
	}
	text, _ := json.Marshal(paths) // strings always encode
	return string(text)
}
