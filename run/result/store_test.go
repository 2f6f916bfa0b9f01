package result

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"mp/internal/rundir"
	"mp/run/checkpoint"
)

type testRun struct {
	t   *testing.T
	dir string
	now time.Time
}

func newTestRun(t *testing.T) *testRun {
	r := &testRun{t: t, dir: t.TempDir(), now: time.Unix(1e9, 0)}
	r.train(1)
	return r
}

func (r *testRun) check(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *testRun) write(name, text string) {
	r.check(os.MkdirAll(filepath.Dir(filepath.Join(r.dir, name)), 0o755))
	r.check(os.WriteFile(filepath.Join(r.dir, name), []byte(text), 0o644))
}

func (r *testRun) train(epoch int) {
	name := fmt.Sprint("best-", epoch)
	r.write("checkpoints/best", name)
	weights := checkpoint.FromFloat32s("w", []int64{1}, []float32{float32(epoch)})
	state := &checkpoint.State{Model: []checkpoint.Tensor{weights}, Meta: checkpoint.Meta{Epoch: epoch}}
	_, err := checkpoint.Write(filepath.Join(r.dir, rundir.CheckpointsFolder), name, state)
	r.check(err)
}

func (r *testRun) add(record Record) {
	header, _ := Read(r.dir, nil).Checkpoint(checkpoint.WeightsBest)
	r.now = r.now.Add(time.Second)
	record.Time = r.now
	record.Weights = checkpoint.WeightsBest
	record.Checkpoint = header.ID
	r.check(record.Write(r.dir))
}

// apply performs a step of TestStates.
func (r *testRun) apply(step string) {
	switch words := strings.Fields(step); words[0] {
	case "measure":
		r.add(Record{Question: words[1], Images: ImagesUsed{Selection: words[2], SHA256: words[3]}, Evaluation: &Measured{}})
	case "select": // selection of val, its digest, the split's labels
		r.add(Record{Images: ImagesUsed{Selection: words[1], SHA256: words[2], Split: "val", Labels: words[3]}, Evaluation: &Measured{}})
	case "at": // the dataset's path, its path from the run, the selection, the labels
		r.add(Record{Evaluation: &Measured{}, Images: ImagesUsed{
			Selection: words[1] + words[3], Split: words[1] + "all", SHA256: words[3] + words[4], Labels: words[4],
			RelativeSelection: words[2] + words[3], RelativeSplit: words[2] + "all",
		}})
	case "attack": // steps, every_step
		row := fmt.Appendf(nil, `{"attack":"pgd","steps":%s,"settings":{"every_step":%s}}`, words[1], words[2])
		r.add(Record{Question: words[1] + words[2], Attacks: []RecordedAttack{{Row: row}}})
	case "tf32": // an attack of 3 steps that stops early
		row := []byte(`{"attack":"pgd","steps":3,"settings":{"every_step":false,"search_precision":"tf32"}}`)
		r.add(Record{Question: "3false", Attacks: []RecordedAttack{{Row: row}}})
	case "request":
		r.add(Record{Request: words[1], Images: ImagesUsed{Selection: "val", SHA256: words[1]}, Evaluation: &Measured{}})
	case "plan":
		r.add(Record{Grid: &GridPlan{Requests: words[1:]}})
	case "benchmark":
		r.check(Record{Convolution: &Convolution{}}.Write(r.dir))
	case "output":
		r.write(words[1], words[2])
	case "train":
		r.train(2)
	case "revert":
		r.write("checkpoints/best", "best-1")
	case "withdraw":
		s := Read(r.dir, nil)
		r.check(s.Withdraw([]string{s.Records[len(s.Records)-1].ShortID()}))
	}
}

func TestStates(t *testing.T) {
	const output = `output report/x/evaluate.json {"images":5,"weights":"best","epoch":1}`
	for _, c := range []struct{ name, steps, want string }{
		{"two questions", "measure a val 1; measure b val 1", "[current current]"},
		{"two splits", "measure a val 1; measure a test 2", "[current current]"},
		{"repetition", "measure a val 1; measure a val 1", "[repeated current]"},
		{"edited images", "measure a val 1; measure b val 2", "[superseded current]"},
		{"reverted images", "measure a val 1; measure b val 2; measure c val 1", "[current superseded current]"},
		{"resumed", "measure a val 1; benchmark; train", "[outdated current]"},
		{"edit found with replaced weights", "measure a val 1; train; measure a val 2; revert", "[superseded outdated]"},
		{"withdrawn repetition", "measure a val 1; measure a val 1; withdraw", "[repeated withdrawn]"},
		{"withdrawn edit", "measure a val 1; measure a val 2; withdraw", "[superseded withdrawn]"},
		{"edit found by a removed entry", "measure a val 1; plan b; request b; plan", "[superseded superseded]"},
		{"edit reverted for a grid", "request a; measure m val a; request b; plan a", "[current current superseded]"},
		{"edit found outside a grid", "plan a; request a; measure m val b", "[superseded current]"},
		{"grid repeated after that edit is reverted", "plan a; request a; measure m val b; request a", "[repeated superseded current]"},
		{"subset", "select few 1 x; select val 2 x", "[current current]"},
		{"subset before new labels", "select few 1 x; select val 2 y", "[superseded current]"},
		{"subset finds new labels", "select val 2 x; select few 1 y", "[superseded current]"},
		{"subset after new labels", "select val 2 x; select few 1 y; select val 3 y", "[superseded current current]"},
		{"subset before new pixels", "select few 1 x; select val 2 x; select val 3 x", "[superseded superseded current]"},
		{"subset of a released split", "measure a val 2; select few 1 x; select val 3 x", "[superseded superseded current]"},
		{"subset measured again", "select few 1 x; select val 2 y; select few 1 y", "[current current current]"},
		{"edited list of images", "select val 2 x; select few 1 x; select few 3 x", "[current superseded current]"},
		{"copied project", "at /p/d d all x; at /q/d d all x", "[current current]"},
		{"new labels in a copy", "at /p/d d all x; at /q/d d all y", "[superseded current]"},
		{"subset before new labels in a copy", "at /p/d d few x; at /q/d d all y", "[superseded current]"},
		{"new labels after the run moved", "at /p/d d all x; at /p/d ../d all y", "[superseded current]"},
		{"released record in a copy", "measure a /p/dall allx; at /p/d d all x; at /q/d d all y", "[superseded superseded current]"},
		{"original dataset from a copy", "at /p/d d all x; at /p/d ../p/d all x; at /q/d d all y", "[superseded current current]"},
		{"other dataset with the same name", "at /p/a/d a/d all x; at /p/b/d b/d all y", "[current current]"},
		{"repetition without early stopping", "attack 3 false; attack 3 true; withdraw", "[repeated withdrawn]"},
		{"repetition with a search in TF32", "attack 3 true; tf32", "[repeated current]"},
		{"other attack without early stopping", "attack 3 false; attack 4 true", "[current current]"},
		{"measured after a withdrawal", "measure a val 1; withdraw; measure a val 1", "[withdrawn current]"},
		{"edited grid", "plan a; request a; plan b; request b", "[superseded current]"},
		{"reverted grid", "request a; plan b; request b; plan a", "[current superseded]"},
		{"output", output, "[current]"},
		{"output before a resume", output + "; train", "[outdated]"},
		{"withdrawn output", output + "; withdraw", "[withdrawn]"},
		{"output of other weights", `output x/attack.json {"rows":[{"settings":{"weights":"best","checkpoint_sha256":"0"}}]}`, "[outdated]"},
		{"output of a record", `measure a val 1; output x/evaluate.json {}; withdraw`, "[withdrawn]"},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newTestRun(t)
			for step := range strings.SplitSeq(c.steps, ";") {
				r.apply(step)
			}
			var states []State
			for _, record := range Read(r.dir, nil).Records {
				states = append(states, record.State)
			}
			if got := fmt.Sprint(states); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func TestWithdrawalIsAllOrNothing(t *testing.T) {
	r := newTestRun(t)
	r.apply("request a")
	s := Read(r.dir, nil)
	id := s.Records[0].ID
	for _, wrong := range []string{"unknown", "", id[:2]} {
		if s.Withdraw([]string{id, wrong}) == nil {
			t.Errorf("the ID %q was accepted", wrong)
		}
	}
	if !Read(r.dir, nil).HasRequest("a") {
		t.Error("a failed withdrawal took effect")
	}
	r.apply("withdraw")
	if Read(r.dir, nil).HasRequest("a") {
		t.Error("a grid would not repeat the withdrawn result")
	}
}

func TestAnalysisOfReplacedWeightsIsHidden(t *testing.T) {
	r := newTestRun(t)
	r.write("report/evaluation.json", `{"checkpoint":"checkpoints/best-1"}`)
	if analysis, err := Read(r.dir, nil).Analysis(); analysis == nil {
		t.Errorf("got no analysis of the current weights: %v", err)
	}
	r.train(2)
	if analysis, _ := Read(r.dir, nil).Analysis(); analysis != nil {
		t.Error("got the analysis of replaced weights")
	}
}

func TestDamagedPictureIsRejected(t *testing.T) {
	r := newTestRun(t)
	r.add(Record{Evaluation: &Measured{}, Pictures: []Picture{{PNG: []byte("pixels")}}})
	s := Read(r.dir, nil)
	picture := s.Records[0].Pictures[0]
	_, err := s.ReadPicture(picture)
	r.check(err)

	r.write(picture.File, "others")
	if _, err := s.ReadPicture(picture); err == nil {
		t.Error("the damaged picture was read")
	}
}

func TestSummaryNamesTheCurve(t *testing.T) {
	for axis, point := range map[string]string{"eps": `{"eps":2,"steps":1}`, "steps": `{"eps":1,"steps":2}`} {
		r := Record{Attacks: []RecordedAttack{{Row: []byte(`{"eps":1,"steps":1}`)}}, Curve: []json.RawMessage{[]byte(point)}}
		if got := r.Summarize()[0].Conditions; !strings.HasSuffix(got, "curve over "+axis) {
			t.Errorf("got %q, want a curve over %s", got, axis)
		}
	}
}

func TestSummaryNamesEOTAndSmoothing(t *testing.T) {
	for row, want := range map[string]string{
		`{"norm":"l2","eps":0.5,"steps":3,"images":2,"settings":{"eot":1}}`:                    "l2 0.5, steps 3, 2 images",
		`{"norm":"l2","eps":0.5,"steps":3,"images":2,"settings":{"eot":20}}`:                   "l2 0.5, steps 3, eot 20, 2 images",
		`{"norm":"l2","eps":0.5,"steps":3,"images":2,"settings":{"smoothing":{"sigma":0.25}}}`: "l2 0.5, steps 3, 2 images, smoothing 0.25",
	} {
		t.Run(want, func(t *testing.T) {
			r := Record{Attacks: []RecordedAttack{{Row: []byte(row)}}}
			if got := r.Summarize()[0].Conditions; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func FuzzStoreCanBeListed(f *testing.F) {
	f.Add([]byte(`{"attacks":[{"row":{"eps":0.1}}],"rows":[{"images":1}]}`))
	f.Add([]byte(`{"evaluation":{"smoothing":{"curve":[{}]}},"withdraws":[""]}`))
	f.Add([]byte(`null`))
	f.Fuzz(func(t *testing.T, text []byte) {
		files := fstest.MapFS{}
		for _, name := range []string{rundir.RecordPath(hashContent(text)), AttackFile, "images.json", MeasuredFile, ExplainFile, BenchConvFile} {
			files[name] = &fstest.MapFile{Data: text}
		}
		if _, err := json.Marshal(Read("", files).List()); err != nil {
			t.Error(err)
		}
	})
}
