package result

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"mp/internal/bounded"
	"mp/internal/rundir"
	"mp/run/checkpoint"
)

// State specifies whether a record counts.
type State string

// The states of a record.
const (
	Current    State = "current"
	Outdated   State = "outdated"   // training has replaced its weights
	Superseded State = "superseded" // its images have changed, or its grid no longer specifies it
	Repeated   State = "repeated"   // a newer record has the same measurement
	Withdrawn  State = "withdrawn"
)

// Store is the results of a run at one moment. It is safe for concurrent use.
type Store struct {
	Records  []Record  // those with results, oldest first
	Plan     *GridPlan // the newest; nil if the run has none
	PlanTime time.Time
	Problems []error // one for each file that cannot be read

	dir     string
	files   fs.FS
	weights map[string]savedWeights // by checkpoint.WeightsBest and WeightsLast
}

// savedWeights is one of the run's checkpoints.
type savedWeights struct {
	checkpoint.Header
	digest func() string // reads the tensors once
}

// Read returns the results of the run in dir, wherever a release has stored them. files is the content of dir, or
// nil for os.DirFS.
func Read(dir string, files fs.FS) Store {
	if files == nil {
		files = os.DirFS(dir)
	}
	s := Store{dir: dir, files: files}
	s.readWeights()
	folders := s.listFolders()

	isWithdrawn := map[string]bool{}
	for _, r := range s.readRecords(folders) {
		for _, id := range r.Withdraws {
			isWithdrawn[id] = true
		}
		if r.Grid != nil {
			s.Plan = r.Grid
			s.PlanTime = r.Time
		}
		if r.Kind() != "" {
			s.Records = append(s.Records, r)
		}
	}
	s.addOutputFolders(folders)
	s.followMoves()
	s.assignStates(isWithdrawn)
	return s
}

func (s *Store) readWeights() {
	s.weights = map[string]savedWeights{}
	for _, weights := range []string{checkpoint.WeightsBest, checkpoint.WeightsLast} {
		header, err := checkpoint.ReadHeader(s.files, weights)
		if err != nil {
			continue
		}
		dir := filepath.Join(s.dir, rundir.CheckpointsFolder, header.Name)
		digest := sync.OnceValue(func() string { return computeOutputDigest(dir) })
		s.weights[weights] = savedWeights{Header: header, digest: digest}
	}
}

// folderEntries has the entries of the folders that may contain results, by their path in the run.
type folderEntries map[string][]fs.DirEntry

func (s *Store) listFolders() folderEntries {
	folders := folderEntries{}
	for _, folder := range []string{".", rundir.ReportFolder, rundir.AttacksFolder, rundir.ResultsFolder} {
		entries, err := fs.ReadDir(s.files, folder)
		hasRecords := folder == rundir.AttacksFolder || folder == rundir.ResultsFolder
		if hasRecords && err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.Problems = append(s.Problems, err)
		}
		folders[folder] = entries
	}
	return folders
}

// readRecords returns the valid records, oldest first.
func (s *Store) readRecords(folders folderEntries) (records []Record) {
	for _, folder := range []string{rundir.ResultsFolder, rundir.AttacksFolder} {
		for _, entry := range folders[folder] {
			name := path.Join(folder, entry.Name())
			if rundir.KindOf(name) != rundir.ResultRecord {
				continue
			}
			r, err := readRecord(s.files, name)
			if err != nil {
				s.Problems = append(s.Problems, err)
				continue
			}
			records = append(records, r)
		}
	}
	slices.SortStableFunc(records, func(a, b Record) int { return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.ID, b.ID)) })
	return slices.CompactFunc(records, func(a, b Record) bool { return a.ID == b.ID })
}

// assignStates compares each record with the run's weights, its grid and the newer records.
func (s *Store) assignStates(isWithdrawn map[string]bool) {
	images := s.traceImages()
	isRepeated := findRepetitions(s.Records)
	for i, r := range s.Records {
		isSuperseded := images.hasChanged(r.Images)
		if s.IsOfGrid(r) { // the grid compares the images itself, and reuses this record if an edit is reverted
			isSuperseded = !s.isPlanned(r) || s.isContradicted(r)
		}

		switch {
		case isWithdrawn[r.ID]:
			r.State = Withdrawn
		case isRepeated[i]:
			r.State = Repeated
		case !s.hasWeightsOf(r):
			r.State = Outdated
		case isSuperseded:
			r.State = Superseded
		default:
			r.State = Current
		}
		s.Records[i] = r
	}
}

// IsOfGrid reports whether a grid has requested the record.
func (s Store) IsOfGrid(r Record) bool { return s.Plan != nil && r.Request != "" }

func (s Store) isPlanned(r Record) bool {
	return s.IsOfGrid(r) && slices.Contains(s.Plan.Requests, r.Request)
}

func (s Store) hasWeightsOf(r Record) bool {
	if r.Checkpoint == "" {
		return !s.contradictsOutput(r)
	}
	return r.Checkpoint == s.weights[r.Weights].ID
}

// Current returns the records that count, oldest first.
func (s Store) Current() []Record {
	return slices.DeleteFunc(slices.Clone(s.Records), func(r Record) bool { return r.State != Current })
}

// HasRequest reports whether a record with this Request is current, or would be if Plan listed it.
func (s Store) HasRequest(request string) bool {
	for _, r := range slices.Backward(s.Records) {
		if r.Request == request && s.hasWeightsOf(r) {
			return r.State != Withdrawn && !s.isContradicted(r)
		}
	}
	return false
}

// Checkpoint returns the header of the run's best or last weights, if it has them.
func (s Store) Checkpoint(weights string) (checkpoint.Header, bool) {
	saved, ok := s.weights[weights]
	return saved.Header, ok
}

// ReadPicture returns the content of a record's picture.
func (s Store) ReadPicture(p Picture) ([]byte, error) {
	if path.Ext(p.File) != ".png" {
		return nil, fmt.Errorf("%q is not a picture", p.File)
	}
	content, err := bounded.ReadFS(s.files, p.File, rundir.MaxResultBytes)
	if err != nil {
		return nil, err
	}
	isNamedByContent := rundir.KindOf(p.File) == rundir.ResultPicture
	if isNamedByContent && hashContent(content) != rundir.ResultSHA256(p.File) {
		return nil, fmt.Errorf("%s is corrupt: repeat the command that wrote it", p.File)
	}
	return content, nil
}

// Analysis returns the error analysis that `mp report` has cached, or nil if there is none for the run's weights.
func (s Store) Analysis() (*Evaluation, error) {
	e, err := ReadEvaluation(s.dir)
	if e == nil || s.isReplaced(e.Source) {
		return nil, err
	}
	return e, nil
}

// Saliency is Analysis for the report's attribution maps.
func (s Store) Saliency() (*Saliency, error) {
	maps, err := ReadSaliency(s.dir)
	if maps == nil || s.isReplaced(maps.Source) {
		return nil, err
	}
	return maps, nil
}

func (s Store) isReplaced(source Source) bool {
	saved, ok := s.weights[cmp.Or(source.Weights, checkpoint.WeightsBest)]
	return ok && saved.Name != path.Base(source.Checkpoint)
}
