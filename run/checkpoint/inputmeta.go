package checkpoint

import (
	"io/fs"

	"mp/internal/bounded"
)

// InputMeta is what a manifest records about a checkpoint from which a run starts.
type InputMeta struct {
	Meta
	Digest      string // of the model's tensors
	IsResumable bool   // when it was written; false for a run's best checkpoint
}

// ReadInputMeta reads the manifest with the given path. It does not need the tensors.
func ReadInputMeta(files fs.FS, name string) (InputMeta, error) {
	text, err := bounded.ReadFS(files, name, maxManifest)
	if err != nil {
		return InputMeta{}, err
	}
	m, err := parseManifest(name, text)
	if err != nil {
		return InputMeta{}, err
	}
	return InputMeta{Meta: m.Meta, Digest: m.Digest, IsResumable: m.isTrainingState()}, nil
}
