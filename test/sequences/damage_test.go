package sequences

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"mp/coordinator/files"
	"mp/internal/rundir"
	"mp/run/checkpoint"
)

// damageKind is what happens to a stored file.
type damageKind string

const (
	missing   damageKind = "delete"
	truncated damageKind = "truncate"
	altered   damageKind = "invert a byte of"
)

// place holds files: a folder or the bucket.
type place interface {
	// read returns nil for a missing file.
	read(name string) []byte
	// damage changes a file at an offset that is a fraction of its size.
	damage(name string, how damageKind, offset float64) error
}

type folder string

func (f folder) path(name string) string { return filepath.Join(string(f), name) }

func (f folder) read(name string) []byte {
	content, _ := os.ReadFile(f.path(name))
	return content
}

func (f folder) damage(name string, how damageKind, offset float64) (err error) {
	switch how {
	case missing:
		err = os.Remove(f.path(name))
	case truncated:
		err = os.Truncate(f.path(name), int64(offset*float64(len(f.read(name)))))
	default:
		err = invertByte(f.path(name), offset)
	}
	if errors.Is(err, fs.ErrNotExist) || err == io.EOF { // it was removed meanwhile, or is empty
		return nil
	}
	return err
}

// match lists the files below dir whose relative path matches a regular expression.
func match(dir, pattern string) []string {
	all, _ := hashFiles(dir)
	wanted := regexp.MustCompile("^(" + pattern + ")$")
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool { return !wanted.MatchString(name) })
}

// damageMatch damages one of the files below dir that the operation names.
func (c *cluster) damageMatch(dir string, op operation) error {
	names := match(dir, op.files)
	if len(names) == 0 {
		return nil
	}
	name := names[op.choice%len(names)]
	c.logf("# %s %s/%s at %.2f", op.damage, dir, name, op.offset)
	return folder(dir).damage(name, op.damage, op.offset)
}

// damageScratch damages a checkpoint on its way through a worker's --scratch, if one passes soon.
func (c *cluster) damageScratch(w *worker, op operation) error {
	for start := time.Now(); time.Since(start) < time.Second && len(match(w.scratch, op.files)) == 0; {
		time.Sleep(2 * time.Millisecond)
	}
	w.mayCrash = w.mayCrash || op.damage == truncated
	return c.damageMatch(w.scratch, op)
}

// damagePack damages a coordinator's packs if another coordinator has the same ones.
func (x *execution) damagePack(op operation) error {
	victim, err := x.pickNode(op.target)
	if err != nil {
		return err
	}
	dir := files.DatasetsDir(string(victim.runs))
	packs, err := hashFiles(dir)
	for _, n := range x.nodes {
		if others, _ := hashFiles(files.DatasetsDir(string(n.runs))); n != victim && maps.Equal(others, packs) {
			return x.damageMatch(dir, op)
		}
	}
	return err
}

// damageRecord is what the model knows about a damaged file.
type damageRecord struct {
	original    []byte
	mayBeLost   bool // at some time, no intact copy was seen
	copyDamaged bool
}

// damageRun damages a file of a job's run in some of the places that have it.
func (x *execution) damageRun(j modelJob, op operation) error {
	nodes, err := x.leaderFirst()
	if err != nil {
		return err
	}
	dir := nodes[0].runs.path(j.directory)
	resolve := func(pointer string) string {
		return regexp.QuoteMeta(strings.ToValidUTF8(readPointer(dir, pointer), ""))
	}
	names := match(dir, strings.NewReplacer("LATEST", resolve(checkpoint.LatestFile), "BEST", resolve(checkpoint.BestFile)).Replace(op.files))
	if len(names) == 0 {
		return nil
	}
	var places []place
	for _, n := range nodes {
		places = append(places, n.runs)
	}
	if x.bucket != nil {
		places = append(places, x.bucket)
	}
	if op.target == scattered {
		for i := range nodes {
			err = errors.Join(err, x.damageFile(j, names[(op.choice+i)%len(names)], op, places[i:i+1], places))
		}
		return err
	}
	n := len(nodes)
	victims := map[target][]place{
		onLeader: places[:1], onFollower: places[n-1 : n], onAllButOne: places[:max(1, n-1)], onCoordinators: places[:n], onCopy: places[n:], everywhere: places,
	}
	return x.damageFile(j, names[op.choice%len(names)], op, victims[op.target], places)
}

// damageFile damages a file in the places victims, and records whether another of all places has it.
func (x *execution) damageFile(j modelJob, name string, op operation, victims, all []place) error {
	key := path.Join(j.directory, name)
	record, isRepeated := j.damaged[name]
	if !isRepeated {
		record = &damageRecord{original: all[0].read(key)}
		j.damaged[name] = record
	}
	isLog := slices.Contains(rundir.LogFiles(), name)
	for _, p := range victims {
		x.logf("# %s %v/%s at %.2f", op.damage, p, key, op.offset)
		record.copyDamaged = record.copyDamaged || p == place(x.bucket)
		if err := p.damage(key, op.damage, op.offset); err != nil {
			return err
		}
	}
	isIntact := func(p place) bool { return !slices.Contains(victims, p) && bytes.Equal(p.read(key), record.original) }
	mayHaveGrown := isLog && (isRepeated || !op.settled)
	isDerived := name == files.LatestPointer || name == files.BestPointer || name == rundir.RunFile // from the cluster's state
	if !isDerived && len(victims) > 0 && (mayHaveGrown || !slices.ContainsFunc(all, isIntact)) {
		x.logf("# %s may be lost", name)
		record.mayBeLost = true
	}
	return nil
}

// lostFiles lists the job's files that start with prefix and may have no intact copy.
func (j modelJob) lostFiles(prefix string) (names []string) {
	for name, record := range j.damaged {
		if record.mayBeLost && strings.HasPrefix(name, prefix) {
			names = append(names, name)
		}
	}
	return names
}

var lossReport = regexp.MustCompile(`(\S+) of job-\d+ is lost`)

// explainsLoss reports whether a message names lost files, and only such as may have no intact copy.
func (j modelJob) explainsLoss(message string) bool {
	reports := lossReport.FindAllStringSubmatch(message, -1)
	return len(reports) > 0 && !slices.ContainsFunc(reports, func(r []string) bool { return !slices.Contains(j.lostFiles(""), r[1]) })
}

// mayFail reports whether reason names a lost input or best checkpoint, for which a job has no substitute.
func (j modelJob) mayFail(reason string) bool {
	irreplaceable := append(j.lostFiles(rundir.InputsFolder), j.lostFiles(rundir.CheckpointsFolder+"/best-")...)
	return slices.ContainsFunc(irreplaceable, func(name string) bool { return strings.Contains(reason, path.Base(path.Dir(name))) })
}
