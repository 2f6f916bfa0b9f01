// Package checkpoint reads and writes model and optimizer state. It supports mp's native format (a
// directory of safetensors files and a manifest with checksums), single safetensors files, and
// PyTorch's .pth and .pth.tar files.
//
// It works on plain bytes and must not depend on libtorch, so that files can be inspected on any
// machine. It never executes code from a file.
//
// Start reading at State, then Write and Read.
//
// Each checkpoint has a manifest, manifest.json, with its metadata, the checksums of its files, and a serial
// number that orders the checkpoints of a directory. A checkpoint is resumable if it has optimizer state. A
// storage is PyTorch's flat buffer behind one or more tensors.
package checkpoint

import (
	"encoding/json"
	"sort"

	"mp/internal/badinput"
	"mp/internal/cudalibs"
)

// ErrFormat is matched by every error that the file itself causes: it is missing, truncated,
// corrupt, not a checkpoint, or uses an unsupported feature. Retrying does not help. System errors
// (full disk, denied permission, device failure) do not match it.
var ErrFormat = badinput.New("invalid checkpoint")

// State is everything that is needed to resume or evaluate a run.
//
// The Data of different tensors may share memory; treat it as read-only.
type State struct {
	// Model holds the parameters and buffers under their PyTorch state-dict names, in name order.
	Model []Tensor
	// Optimizer holds the optimizer state in name order: `momentum.<param>` for SGD;
	// `exp_avg.<param>` and `exp_avg_sq.<param>` for AdamW; the scalar `step` (i64), which
	// PyTorch's SGD does not have; and `ema.<param>` for the EMA of the weights. It is empty in a
	// weights-only checkpoint.
	Optimizer []Tensor
	// OptimizerNote is the reason why the optimizer state of a PyTorch file or a slimmed checkpoint was dropped, or empty
	// if it was not.
	OptimizerNote string
	// SlimmedDigest is the Digest that Optimizer had before Slim reduced it to the EMA. It is empty in other checkpoints.
	SlimmedDigest string
	// Best holds the weights that a PyTorch file marks as best, if it has them in addition to
	// Model. Optimizer always belongs to Model.
	Best []Tensor
	// Entry is the dictionary key in a PyTorch file that Best, or otherwise Model, was read from. It is empty
	// for a bare state dict.
	Entry string
	// ModelEntry is the key that Model was read from, and Entries are those of all the file's sets of weights.
	ModelEntry string
	Entries    []string
	Meta       Meta

	unwrapped unwrapped // for WithWrappers

	bySeed map[uint64][]Tensor // the tensors that replace those of Model, in name order; see seedsKey

	// ModuleVersions has the _version of PyTorch modules, by name. Only Export uses it, for a PyTorch file: without
	// it, load_state_dict rejects or migrates the weights of modules such as torchvision's MNASNet.
	ModuleVersions map[string]int
}

// Meta is a checkpoint's metadata. A zero field means unknown.
type Meta struct {
	Arch  string `json:"architecture,omitempty"` // name of the model, e.g. "simplenet"
	Epoch int    `json:"epoch"`                  // epochs completed
	// Step is the number of optimizer updates since the start of the run. Files of the PyTorch
	// reference implementation do not record it: if Step is 0 and Epoch is not, use Epoch times the
	// updates per epoch.
	Step      int     `json:"step"`
	Seed      uint64  `json:"seed"`
	BestTop1  float64 `json:"best_top1"` // percent, of the best epoch so far
	BestTop5  float64 `json:"best_top5"` // percent, of the same epoch
	BestEpoch int     `json:"best_epoch,omitempty"`
	// LR is the learning rate of the last update. BaseLR is the base learning rate of the schedule.
	LR          float64 `json:"learning_rate,omitempty"`
	BaseLR      float64 `json:"base_learning_rate,omitempty"`
	Momentum    float64 `json:"momentum,omitempty"`
	WeightDecay float64 `json:"weight_decay,omitempty"`
	// Job is the specification of the run that wrote the checkpoint, as opaque JSON.
	Job json.RawMessage `json:"job,omitempty"`
	// Ledger records the samples that the run has used, as opaque JSON.
	Ledger json.RawMessage `json:"ledger,omitempty"`
	// Versions are the versions of the GPU libraries that produced the checkpoint.
	cudalibs.Versions
	// JobUID is the unique ID of the job that wrote the checkpoint. It is stored separately; see
	// manifest.
	JobUID string `json:"-"`
	// Images describes the network's classes and preprocessing. It is stored separately; see
	// imagesKey.
	Images Images `json:"-"`
	// Network is the opaque graph of a network exported from PyTorch. A run's checkpoint has it in
	// Job instead. See networkKey.
	Network string `json:"-"`
	// Source names the format that the state was read from: "mp", "safetensors" or "pytorch". Read sets it; it is not
	// stored.
	Source string `json:"-"`
}

// Find returns the named tensor and whether it exists. tensors must be sorted by name.
func Find(tensors []Tensor, name string) (Tensor, bool) {
	i := sort.Search(len(tensors), func(i int) bool { return tensors[i].Name >= name })
	if i == len(tensors) || tensors[i].Name != name {
		return Tensor{}, false
	}
	return tensors[i], true
}

func sortByName(tensors []Tensor) {
	sort.SliceStable(tensors, func(i, j int) bool { return tensors[i].Name < tensors[j].Name })
}
