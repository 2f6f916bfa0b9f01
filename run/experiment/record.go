package experiment

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"mp/internal/atomicfile"
	"mp/internal/bounded"
	"mp/internal/rundir"
	"mp/run/checkpoint"
)

const recordVersion = 1

// Record holds the results of one `mp attack` on a run. Its JSON is a file format.
type Record struct {
	Version    int              `json:"version"`
	Time       time.Time        `json:"time"`
	Request    string           `json:"request,omitempty"` // see HasAttack
	Weights    string           `json:"weights"`           // checkpoint.WeightsBest or WeightsLast
	Checkpoint string           `json:"checkpoint"`        // checkpoint.Header.ID of these weights
	Attacks    []RecordedAttack `json:"attacks"`
}

// RecordedAttack is the result of one attack.
type RecordedAttack struct {
	Row json.RawMessage `json:"row"` // as in attack.json
	// The images that are classified correctly before and after the attack.
	Clean    ImageSet `json:"clean"`
	Attacked ImageSet `json:"attacked"`
}

// ImageSet has a bit for each image, in the order of numpy.packbits.
type ImageSet []byte

// NewImageSet returns the set of those of n images for which contains is true.
func NewImageSet(n int, contains func(image int) bool) ImageSet {
	set := make(ImageSet, (n+7)/8)
	for i := range n {
		if contains(i) {
			set[i/8] |= 0x80 >> (i % 8)
		}
	}
	return set
}

// Write adds the record to the run in dir.
func (r Record) Write(dir string) error {
	r.Version = recordVersion
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if len(text) > rundir.MaxAttackRecordBytes {
		return fmt.Errorf("%w: the record is larger than %d bytes", bounded.ErrLimit, rundir.MaxAttackRecordBytes)
	}
	// Unlike MkdirAll, this does not recreate a run that was removed during the attack.
	if err := os.Mkdir(filepath.Join(dir, rundir.AttacksFolder), 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return atomicfile.Write(filepath.Join(dir, recordPath(text)), text, 0o644)
}

func recordPath(content []byte) string {
	return rundir.AttackRecordPath(fmt.Sprintf("%x", sha256.Sum256(content)))
}

// HasAttack reports whether the run in dir has a record with this Request for its current weights.
func HasAttack(dir, request string) bool {
	files := os.DirFS(dir)
	records, _ := readRecords(files) // a damaged record counts as missing
	return slices.ContainsFunc(records, func(r Record) bool {
		header, err := checkpoint.ReadHeader(files, r.Weights)
		return err == nil && r.Request == request && r.Checkpoint == header.ID
	})
}

// readRecords returns a run's valid records, oldest first, and an error for each of the others.
func readRecords(run fs.FS) (records []Record, problems []error) {
	entries, err := fs.ReadDir(run, rundir.AttacksFolder)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		problems = append(problems, err)
	}
	for _, entry := range entries {
		name := path.Join(rundir.AttacksFolder, entry.Name())
		if rundir.KindOf(name) != rundir.AttackRecord {
			continue
		}
		if r, err := readRecord(run, name); err != nil {
			problems = append(problems, err)
		} else {
			records = append(records, r)
		}
	}
	slices.SortStableFunc(records, func(a, b Record) int { return a.Time.Compare(b.Time) })
	return records, problems
}

func readRecord(run fs.FS, name string) (r Record, err error) {
	text, err := bounded.ReadFS(run, name, rundir.MaxAttackRecordBytes)
	if err != nil {
		return r, err
	}
	err = json.Unmarshal(text, &r)
	if r.Version > recordVersion {
		return r, fmt.Errorf("%s has format version %d: upgrade mp", name, r.Version)
	}
	if err != nil || recordPath(text) != name {
		return r, fmt.Errorf("%s is corrupt: delete it, and repeat the attack", name)
	}
	return r, nil
}
