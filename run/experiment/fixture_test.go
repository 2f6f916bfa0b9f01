package experiment

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"mp/internal/jobstate"
	"mp/internal/rundir"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/run/result"
	"mp/run/stored"
)

// testRun writes a run directory.
type testRun struct {
	t    *testing.T
	dir  string
	data string // the hash of its training images
	now  time.Time

	updates int               // of the whole training
	request string            // of its attacks
	unions  []result.Union    // likewise
	images  result.ImagesUsed // likewise
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newTestRun returns a finished run. options are a YAML mapping without its braces.
func newTestRun(t *testing.T, parent, name, options string) *testRun {
	r := &testRun{t: t, dir: filepath.Join(parent, name), data: "original", now: time.Unix(1e9, 0)}
	check(t, os.MkdirAll(filepath.Join(r.dir, rundir.CheckpointsFolder), 0o755))
	r.train(0, options)
	r.save(name)
	return r
}

func (r *testRun) write(name, text string) {
	check(r.t, os.MkdirAll(filepath.Dir(filepath.Join(r.dir, name)), 0o755))
	check(r.t, os.WriteFile(filepath.Join(r.dir, name), []byte(text), 0o644))
}

func (r *testRun) log(e metrics.Event) {
	r.now = r.now.Add(time.Second)
	e.Time = r.now
	line, err := json.Marshal(e)
	check(r.t, err)
	earlier, _ := os.ReadFile(filepath.Join(r.dir, rundir.EventsFile))
	r.write(rundir.EventsFile, string(earlier)+string(line)+"\n")
}

func (r *testRun) enter(state string) {
	r.log(metrics.Event{Kind: metrics.KindMessage, Message: &metrics.Message{JobState: state, Text: "it is " + state}})
}

func (r *testRun) validate(epoch int, top1 float64) {
	r.log(metrics.Event{Kind: metrics.KindValidation, Validation: &metrics.Validation{Epoch: epoch, Images: 100, Top1: top1}})
}

// train logs training from an update to the end.
func (r *testRun) train(update int, options string) {
	spec, err := job.Resolve(job.File("base", []byte("{data: d, recipe: best, ema: 0}")), job.File("test", []byte("{"+options+"}")))
	check(r.t, err)
	r.trainSpec(update, spec)
}

func (r *testRun) trainSpec(update int, spec job.Spec) {
	text, yamlErr := spec.YAML()
	encoded, err := json.Marshal(spec)
	check(r.t, cmp.Or(yamlErr, err))
	r.write(rundir.JobFile, string(text))
	r.log(metrics.Event{Kind: metrics.KindStart, Start: &metrics.Start{Update: update, Updates: r.updates, Job: encoded, TrainSHA256: r.data}})
	r.validate(1, 70+float64(spec.Seed))
	r.enter(jobstate.Done)
}

// save makes a checkpoint, whose weights depend on its name, the best and the last.
func (r *testRun) save(name string) {
	dir := filepath.Join(r.dir, rundir.CheckpointsFolder)
	state := &checkpoint.State{Model: []checkpoint.Tensor{checkpoint.FromFloat32s(name, []int64{1}, []float32{1})}, Meta: checkpoint.Meta{Epoch: 1}}
	_, err := checkpoint.Write(dir, name, state)
	check(r.t, err)
	r.write("checkpoints/best", name)
	r.write("checkpoints/latest", name)
}

// attack records an attack on 10 images, of which the first 8 are correct before it, and those marked 1 after it.
// changes are pairs of old and new text in the row.
func (r *testRun) attack(correct string, changes ...string) {
	row := fmt.Sprintf(`{"attack":"pgd","norm":"linf","unit":"pixel","eps":%v,"steps":20,"images":10,"diagnostics":{"randomised":false},
		"settings":{"goal":"untargeted","seed":0,"precision":"fp32","checkpoint_sha256":"w","split":"val","images_sha256":"first",
		"weights":"best","averaged":false,"size":32,"batch_size":50}}`, 8./255)
	header, err := checkpoint.ReadHeader(os.DirFS(r.dir), checkpoint.WeightsBest)
	check(r.t, err)
	r.now = r.now.Add(time.Second)
	check(r.t, result.Record{Time: r.now, Request: r.request, Unions: r.unions, Images: r.images, Weights: checkpoint.WeightsBest, Checkpoint: header.ID, Attacks: []result.RecordedAttack{{
		Row:   json.RawMessage(strings.NewReplacer(changes...).Replace(row)),
		Clean: result.NewImageSet(10, func(i int) bool { return i < 8 }), Attacked: result.NewImageSet(10, func(i int) bool { return correct[i] == '1' }),
	}}}.Write(r.dir))
}

func readTable(t *testing.T, parent string, c Config, selectors ...string) *Table {
	t.Helper()
	runs, _, err := stored.ReadLocal(parent, selectors)
	check(t, err)
	table, err := NewTable(runs, c)
	check(t, err)
	return table
}

func hashText(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }
