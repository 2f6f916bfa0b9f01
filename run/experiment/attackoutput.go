package experiment

import (
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"math"
	"path"
	"slices"
	"strings"

	"mp/internal/bounded"
	"mp/internal/rundir"
	"mp/run/checkpoint"
	"mp/run/result"
)

// listOutputFolders returns the folders of a run that have the output of an attack.
func listOutputFolders(files fs.FS) []string {
	folders := []string{"."}
	for _, parent := range []string{".", rundir.ReportFolder, rundir.AttacksFolder} {
		entries, _ := fs.ReadDir(files, parent) // most runs lack some of them
		for _, entry := range entries {
			folders = append(folders, path.Join(parent, entry.Name()))
		}
	}
	return slices.DeleteFunc(folders, func(folder string) bool {
		_, err := fs.Stat(files, path.Join(folder, result.AttackFile))
		return err != nil
	})
}

// readAttackOutput reads a folder that `mp attack --out` wrote. Earlier versions left no other record.
func readAttackOutput(files fs.FS, folder string) (attacks []Attack, err error) {
	const maxOutputBytes = 1 << 30
	var output struct {
		Rows    []json.RawMessage
		Attacks []struct {
			Attack string
			Images []struct{ Class, Before, After string }
		}
	}
	for _, name := range []string{result.AttackFile, "images.json"} {
		text, err := bounded.ReadFS(files, path.Join(folder, name), maxOutputBytes)
		if err = cmp.Or(err, json.Unmarshal(text, &output)); err != nil {
			return nil, err
		}
	}
	errMismatch := errors.New("images.json belongs to another attack")
	if len(output.Attacks) != len(output.Rows) {
		return nil, errMismatch
	}
	for i, row := range output.Rows {
		images := output.Attacks[i].Images
		a, err := parseAttack(RecordedAttack{
			Row:      row,
			Clean:    NewImageSet(len(images), func(k int) bool { return images[k].Before == images[k].Class }),
			Attacked: NewImageSet(len(images), func(k int) bool { return images[k].After == images[k].Class }),
		})
		var stated result.AttackRow
		if err = cmp.Or(err, json.Unmarshal(row, &stated)); err != nil {
			return nil, err
		}
		hasStatedAccuracy := math.Abs(percentInAll(a.images, a.attacked)-stated.Top1) < 1e-6
		if a.name != output.Attacks[i].Attack || a.images != len(images) || !hasStatedAccuracy {
			return nil, errMismatch
		}
		attacks = append(attacks, a)
	}
	return attacks, nil
}

// computeOutputDigest returns the checkpoint_sha256 by which such a folder identifies the checkpoint in dir, or ""
// if that is unreadable. Unlike the manifest's digest, it covers the EMA, and no counters or masks.
func computeOutputDigest(dir string) string {
	state, err := checkpoint.Selection{Path: dir}.Open()
	if err != nil {
		return ""
	}
	defer state.Close()
	numeric := []checkpoint.DType{checkpoint.F64, checkpoint.F32, checkpoint.F16, checkpoint.BF16, checkpoint.I64, checkpoint.I32}
	var weights []checkpoint.Tensor
	for _, t := range state.Model {
		name := t.Name
		if average, ok := checkpoint.Find(state.Optimizer, "ema."+name); ok {
			t = average
		}
		if slices.Contains(numeric, t.DType) && t.Len() > 0 && !strings.HasSuffix(name, "num_batches_tracked") {
			weights = append(weights, checkpoint.FromFloat32s(name, t.Shape, t.Float32s()))
		}
	}
	return checkpoint.Digest(weights)
}
