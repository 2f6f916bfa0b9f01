package result

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"mp/internal/atomicfile"
	"mp/internal/bounded"
	"mp/internal/perm"
	"mp/internal/rundir"
)

// recordVersion 1, of b4f0a12, has only attacks.
const recordVersion = 2

// Record holds the results of one command on a run. Its JSON is a file format.
type Record struct {
	// Read sets these.
	ID    string `json:"-"` // the SHA-256 of File
	File  string `json:"-"` // slash-separated, relative to the run
	State State  `json:"-"`

	Version    int        `json:"version"`
	Time       time.Time  `json:"time"`
	Request    string     `json:"request,omitempty"`    // identifies the entry of a grid that this record answers
	Question   string     `json:"question,omitempty"`   // identifies what was measured; a repetition supersedes this record
	Weights    string     `json:"weights,omitempty"`    // checkpoint.WeightsBest or WeightsLast; empty: the result depends on none
	Checkpoint string     `json:"checkpoint,omitempty"` // checkpoint.Header.ID of these weights
	Images     ImagesUsed `json:"images,omitzero"`

	Attacks      []RecordedAttack  `json:"attacks,omitempty"`
	Curve        []json.RawMessage `json:"curve,omitempty"` // as in AttackFile
	WorstCases   []WorstCase       `json:"worst_cases,omitempty"`
	Unions       []Union           `json:"unions,omitempty"`
	Evaluation   *Measured         `json:"evaluation,omitempty"`
	Explanations []ExplainRow      `json:"explanations,omitempty"`
	Convolution  *Convolution      `json:"convolution,omitempty"`
	Pictures     []Picture         `json:"pictures,omitempty"`

	// A record with one of these has no results of its own.
	Grid      *GridPlan `json:"grid,omitempty"`
	Withdraws []string  `json:"withdraws,omitempty"` // IDs of records

	origin outputOrigin
}

// ImagesUsed identifies the images of a result.
type ImagesUsed struct {
	Dataset   string `json:"dataset"`   // the last element of its path
	Selection string `json:"selection"` // a digest of the dataset's path and the options that chose the images
	SHA256    string `json:"sha256"`    // of their names, labels and pixels

	// These describe the split from which the images were selected. Records up to a38c6559 lack them.
	Split  string `json:"split_selection,omitempty"` // the Selection of all its images
	Labels string `json:"split_labels,omitempty"`    // a digest of their names and labels

	// These are Selection and Split with the dataset's path relative to the run, which a copy of the project keeps.
	// Records of earlier releases lack them.
	RelativeSelection string `json:"relative_selection,omitempty"`
	RelativeSplit     string `json:"relative_split_selection,omitempty"`
}

// RecordedAttack is the result of one attack.
type RecordedAttack struct {
	Row json.RawMessage `json:"row"` // as in AttackFile
	// The images that are classified correctly before and after the attack. An output folder may lack them.
	Clean    ImageSet `json:"clean"`
	Attacked ImageSet `json:"attacked"`
}

// Picture is a PNG image of a record. It is a file of its own, so that tables need not read it.
type Picture struct {
	Name string `json:"name"`          // the attack or the attribution methods that it shows
	Tag  string `json:"tag,omitempty"` // in TensorBoard; empty for a contact sheet with captions
	File string `json:"file"`          // slash-separated, relative to the run; set by Record.Write
	PNG  []byte `json:"-"`             // only for Record.Write; readers call Store.ReadPicture

	// With TagExamples, the picture is a column of square tiles without captions. Each example has three: the
	// original, the adversarial image and the amplified difference.
	Examples []Example `json:"examples,omitempty"`
}

// TagExamples is the tag of a picture that the web page shows instead of TensorBoard.
const TagExamples = "examples"

// Example has the predictions for an attacked image.
type Example struct {
	Image   string `json:"image"`
	Before  string `json:"before"` // equals the label
	After   string `json:"after"`
	Rounded string `json:"after_8bit"`
	Gain    string `json:"gain"` // how the difference is amplified
}

// Sheets returns the record's contact sheets.
func (r Record) Sheets() []Picture {
	return slices.DeleteFunc(slices.Clone(r.Pictures), func(p Picture) bool { return p.Tag != "" })
}

// Identify returns a digest of values that can be encoded as JSON, for Question and ImagesUsed.Selection.
func Identify(values ...any) string {
	text, err := json.Marshal(values)
	if err != nil { // a non-finite number
		text = fmt.Append(nil, values...)
	}
	return hashContent(text)
}

func hashContent(content []byte) string { return fmt.Sprintf("%x", sha256.Sum256(content)) }

// Write adds the record and its pictures to the run in dir. A zero Time becomes the current time.
func (r Record) Write(dir string) error {
	r.Version = recordVersion
	if r.Time.IsZero() {
		r.Time = time.Now().UTC()
	}
	// Unlike MkdirAll, this does not recreate a run that was removed during the measurement.
	folder := filepath.Join(dir, rundir.ResultsFolder)
	if err := os.Mkdir(folder, perm.Dir); err == nil {
		perm.HandOver(folder, filepath.Dir(folder))
	} else if !errors.Is(err, fs.ErrExist) {
		return err
	}

	r.Pictures = slices.Clone(r.Pictures)
	for i, p := range r.Pictures {
		r.Pictures[i].File = rundir.PicturePath(hashContent(p.PNG))
		if err := writeBounded(filepath.Join(dir, r.Pictures[i].File), p.PNG); err != nil {
			return err
		}
	}

	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return writeBounded(filepath.Join(dir, rundir.RecordPath(hashContent(text))), text)
}

func writeBounded(path string, content []byte) error {
	if len(content) > rundir.MaxResultBytes {
		return fmt.Errorf("%w: the result is larger than %d bytes", bounded.ErrLimit, rundir.MaxResultBytes)
	}
	return atomicfile.Write(path, content, perm.File)
}

func readRecord(run fs.FS, name string) (Record, error) {
	text, err := bounded.ReadFS(run, name, rundir.MaxResultBytes)
	if err != nil {
		return Record{}, err
	}

	r := Record{ID: hashContent(text), File: name}
	err = json.Unmarshal(text, &r)
	if r.Version > recordVersion {
		return r, fmt.Errorf("%s has format version %d: upgrade mp", name, r.Version)
	}
	if err != nil || r.ID != rundir.ResultSHA256(name) {
		return r, fmt.Errorf("%s is corrupt: delete it, and repeat the command that wrote it", name)
	}
	return r, nil
}
