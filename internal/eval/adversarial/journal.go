package adversarial

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mp/attack/measure"
	"mp/internal/eval"
	"mp/internal/rundir"
)

// JournalFile is the name of an unfinished attack's journal in Config.Out.
const JournalFile = "unfinished.jsonl"

// journal stores the results of finished parts next to the output, so that an interrupted attack
// can resume. Its first line holds the settings, and each further line one result. Without a path
// it stores nothing.
type journal struct {
	path    string
	header  []byte
	results []measure.Result // from an earlier, interrupted attack, in order
	size    int64            // of the complete lines in the file
	file    *os.File         // nil until the first append

	isReplaceable bool // a file with other settings is overwritten: the user has not chosen its path
}

// setting is an input that the results depend on, with its user-facing name.
type setting struct{ Name, Value string }

// journalEntry is the line of one finished part.
type journalEntry struct {
	measure.Result
	Pixels []byte // the adversarial images, as little-endian float32
}

// openJournal reads the results of an interrupted attack. It rejects a journal with different
// settings. Without an output or a Request, or for a universal perturbation, it returns a journal that stores
// nothing.
func (ev *evaluation) openJournal() (*journal, error) {
	j := &journal{}
	switch {
	case ev.Universal == "" && ev.Request != "" && ev.run.dir != "":
		j.path, j.isReplaceable = filepath.Join(ev.run.dir, rundir.AttacksFolder, ev.Request+"."+JournalFile), true
	case ev.Universal != "" || ev.Out == "" && ev.Save == "": // applying a universal perturbation is too fast to need a journal
		return j, nil
	case ev.Out != "":
		j.path = filepath.Join(ev.Out, JournalFile)
	default:
		j.path = filepath.Clean(ev.Save) + "." + JournalFile
	}
	var configs []measure.Config
	for _, p := range ev.plans {
		configs = append(configs, ev.measureConfig(p))
	}
	attacks, err := json.Marshal(configs)
	if err != nil {
		return nil, fmt.Errorf("encode the attacks: %w", err)
	}
	s := ev.session
	settings := []setting{
		{"the network", s.Networks[0].SHA256},
		{"--logits", cmp.Or(ev.Logits, eval.AllLogits)},
		{"--surrogate", ev.surrogateSHA256()},
		{"the images", s.SHA256},
		{"the attacks or their options", string(attacks)},
		{"--batch-size", fmt.Sprint(ev.Batch)},
		{"--precision", ev.Precision},
		{"--save", fmt.Sprint(ev.Save != "")},
		{"the version of mp", s.Version},
	}
	if j.header, err = json.Marshal(settings); err != nil {
		return nil, fmt.Errorf("encode the settings of an attack: %w", err)
	}
	return j, j.read(settings, func(part int, r measure.Result) bool {
		return part < ev.partCount() && r.CheckShapes(len(ev.partImages(part)), configs[part%len(configs)].Inputs[0]) == nil
	})
}

// read loads the results from the file, if it exists, up to the first that does not fit its part. It
// returns an error if the file's settings differ.
func (j *journal) read(settings []setting, fitsPart func(part int, r measure.Result) bool) error {
	f, err := os.Open(j.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the journal of an earlier attack: %w", err)
	}
	defer f.Close()
	in := bufio.NewReader(f)
	line, err := in.ReadBytes('\n')
	if err != nil {
		return nil // interrupted before its first part
	}
	var stored []setting
	if err := json.Unmarshal(line, &stored); j.isReplaceable && !slices.Equal(stored, settings) {
		return nil
	} else if err != nil {
		return eval.Invalid("%s is not a valid attack journal: delete it, or choose another --out", j.path)
	}
	var changed []string
	for _, s := range settings {
		if !slices.Contains(stored, s) {
			changed = append(changed, s.Name)
		}
	}
	if changed != nil {
		return eval.Invalid("%s belongs to an unfinished attack with different settings (%s): use the same settings to resume it, or delete it or choose another --out to start over",
			j.path, strings.Join(changed, ", "))
	}
	for {
		j.size += int64(len(line))
		var e journalEntry
		if line, err = in.ReadBytes('\n'); err != nil || json.Unmarshal(line, &e) != nil {
			return nil // the last line may be truncated
		}
		for i := 0; i+4 <= len(e.Pixels); i += 4 {
			e.Images = append(e.Images, math.Float32frombits(binary.LittleEndian.Uint32(e.Pixels[i:])))
		}
		if !fitsPart(len(j.results), e.Result) {
			return nil // the remaining parts are computed again
		}
		j.results = append(j.results, e.Result)
	}
}

// append stores the result of the next part.
func (j *journal) append(f measure.Result) error {
	if j.path == "" {
		return nil
	}
	e := journalEntry{Result: f}
	for _, v := range f.Images {
		e.Pixels = binary.LittleEndian.AppendUint32(e.Pixels, math.Float32bits(v))
	}
	e.Images = nil
	line, err := json.Marshal(e)
	if err == nil && j.file == nil {
		err = j.create()
	}
	if err == nil {
		_, err = j.file.Write(append(line, '\n'))
	}
	if err != nil {
		return fmt.Errorf("write the attack's journal: %w", err)
	}
	return nil
}

// create opens the file for writing after its last complete line, and discards the rest. A new file
// gets the header.
func (j *journal) create() (err error) {
	if err := os.MkdirAll(filepath.Dir(j.path), 0o755); err != nil {
		return err
	}
	if j.file, err = os.OpenFile(j.path, os.O_CREATE|os.O_WRONLY, 0o644); err != nil {
		return err
	}
	if err := j.file.Truncate(j.size); err != nil {
		return err
	}
	if _, err := j.file.Seek(j.size, io.SeekStart); err != nil || j.size > 0 {
		return err
	}
	_, err = j.file.Write(append(j.header, '\n'))
	return err
}

func (j *journal) close() {
	if j.file != nil {
		_ = j.file.Close() // a lost line is recomputed
	}
}

func (j *journal) remove() {
	if j.path != "" {
		_ = os.Remove(j.path) // a leftover is rejected or reused
	}
}
