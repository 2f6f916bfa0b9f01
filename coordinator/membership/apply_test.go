package membership

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"mp/test/testenv"
)

// commandGenerator generates random commands. Some are valid, and most are nearly valid.
type commandGenerator struct {
	*rand.Rand
	s *State
}

func (r commandGenerator) word() string {
	return []string{
		"", "a", "b", "cuda:0", "x/y", "../z", "job-1", "job-2", "\xff\xfe", strings.Repeat("q", 400), "update-00000001", "ckpt/a", "ckpt/b",
	}[r.IntN(13)]
}

func (r commandGenerator) number() uint64 {
	return []uint64{0, 1, 2, 3, 5, 9, 10, 1000, math.MaxUint32, math.MaxUint64}[r.IntN(10)]
}

func (r commandGenerator) worker() uint64 {
	if len(r.s.Workers) > 0 && r.IntN(5) > 0 {
		return r.s.Workers[r.IntN(len(r.s.Workers))].ID
	}
	return r.number()
}

func (r commandGenerator) job() string {
	if len(r.s.Jobs) > 0 && r.IntN(5) > 0 {
		return r.s.Jobs[r.IntN(len(r.s.Jobs))].ID
	}
	return r.word()
}

func (r commandGenerator) float() float64 {
	return []float64{0, 1, -1, 0.5, 1e300, math.Inf(1), math.NaN()}[r.IntN(7)]
}

func (r commandGenerator) data() Dataset {
	if r.IntN(3) == 0 {
		return Dataset{}
	}
	return Dataset{TrainSHA256: "t", ValSHA256: "v", TrainImages: []uint32{25, 25, 25, 26, 0}[r.IntN(5)], ValImages: 5, Classes: 10}
}

func (r commandGenerator) view() uint64 {
	if r.IntN(5) > 0 {
		return r.s.LatestView(r.job()).Number
	}
	return r.number()
}

func (r commandGenerator) command() Command {
	c := Command{Time: int64(r.Uint64())}
	for {
		switch r.IntN(17) {
		case 0:
			c.Join = &Join{Hello{
				Version: []string{"1", "1", "2"}[r.IntN(3)], Host: r.word(), Machine: r.word(), Device: fmt.Sprint(r.IntN(9)),
				Address: r.word(), Data: r.data(), Name: r.word(),
			}}
		case 1:
			c.Leave = &Leave{Worker: r.worker(), Cause: []Cause{Vanished, Silent, Drained, Finished, "", "x"}[r.IntN(6)], Text: r.word(), DetectSeconds: r.float()}
		case 2, 3:
			c.SetView = r.setView()
		case 4, 5:
			j := r.job()
			c.Progress = &Progress{Job: j, View: r.view(), Update: r.number(), Validated: uint32(r.number()), RecoverSeconds: r.float(), ImagesPerSecond: r.float()}
			if j := r.s.Running(); j != nil && r.IntN(2) == 0 {
				c.Progress.Job, c.Progress.View, c.Progress.Update, c.Progress.Validated = j.ID, r.s.View.Number, j.Update+uint64(r.IntN(2)), 0
				c.Progress.Ledger = []LedgerEntry{{To: c.Progress.Update + 1, Images: uint64(r.IntN(30))}}
				break
			}
			for range r.IntN(3) {
				c.Progress.Ledger = append(c.Progress.Ledger, LedgerEntry{
					Epoch: uint32(r.IntN(3)), From: r.number(), To: r.number(), Images: r.number(), Hash: r.number(),
				})
			}
		case 6:
			spec := []string{
				`{"shards":2,"batch-size":10,"epochs":2,"keep-checkpoints":1}`, `{"shards":2,"batch-size":10,"epochs":2,"adv-watch-images":4}`,
				`{"shards":0}`, `{`, ``, `[1]`, `null`,
				`{"shards":70000,"batch-size":1,"epochs":1}`, `{"shards":3,"batch-size":7,"epochs":3,"name":"../x"}`,
			}[r.IntN(9)]
			c.Submit = &Submit{Spec: json.RawMessage(spec), Directory: r.word(), Data: r.data(), MinWorkers: uint32(r.number())}
			for range max(0, r.IntN(6)-3) {
				c.Submit.Inputs = append(c.Submit.Inputs, FileState{Path: r.word(), Size: r.number(), SHA256: []string{"a", "b", ""}[r.IntN(3)]})
			}
		case 7:
			c.ControlJob = &ControlJob{Job: r.job(), Action: []JobAction{Pause, Resume, Drain, Cancel, "", "x"}[r.IntN(6)]}
		case 8:
			c.Start = &Start{Job: r.job(), Data: r.data(), Version: "1"}
		case 9:
			c.End = &End{
				Job: r.job(), State: []JobState{JobDone, JobFailed, JobPaused, JobQueued, ""}[r.IntN(5)],
				Reason: r.word(), Outcome: &Outcome{BestTop1: r.float(), Checkpoint: r.word()},
			}
		case 10:
			c.RollBack = &RollBack{Job: r.job(), View: r.view(), Update: r.number(), Reason: r.word()}
		case 11:
			c.File = &File{
				Job: r.job(), Node: []string{"a", "b", ""}[r.IntN(3)],
				File: FileState{Path: []string{"ckpt/a", r.word()}[r.IntN(2)], Size: r.number(), SHA256: r.word()},
			}
		case 12:
			c.Checkpoint = &Checkpoint{Job: r.job(), Name: r.word(), Update: r.number(), Best: r.IntN(3) == 0, Files: []string{"ckpt/a", r.word()}[:r.IntN(3)]}
		case 13:
			c.Quarantine = &Quarantine{Machine: r.word(), Device: r.word(), Seconds: r.float(), Reason: r.word()}
		case 14:
			c.Release = &Release{Machine: r.word(), Device: r.word(), Forget: r.IntN(2) == 0}
		case 15:
			c.Note = &Note{Topic: r.word(), Text: r.word(), Job: r.word(), Waits: r.IntN(2) == 0}
		case 16:
			c.SetCredentialKey = &SetCredentialKey{Key: make([]byte, r.IntN(40))}
		}
		if r.IntN(50) > 0 {
			return c
		}
	}
}

func (r commandGenerator) setView() *SetView {
	v := &SetView{Base: r.view(), Job: r.job(), Reason: r.word(), Save: r.IntN(5) == 0}
	if r.IntN(4) == 0 {
		return v
	}
	shards := uint32(2)
	if j := r.s.Running(); j != nil && r.IntN(5) > 0 {
		v.Job, shards = j.ID, j.Plan.Shards
	}
	for _, w := range r.s.Workers {
		if r.IntN(3) > 0 {
			v.Members = append(v.Members, Member{Worker: w.ID})
		}
	}
	for s := range shards {
		for range 1 + r.IntN(20)/19 {
			if n := len(v.Members); n > 0 && r.IntN(20) > 0 {
				m := &v.Members[r.IntN(n)]
				m.Shards, m.ValShards = append(m.Shards, s), append(m.ValShards, s)
			}
		}
	}
	return v
}

// For any log, no command panics, a rejected command changes nothing, and replicas agree byte for
// byte, including one that restarts from snapshots.
func TestReplicasAgreeOnAnyLog(t *testing.T) {
	rounds, length := 40, 300
	if testenv.Race {
		rounds = 20
	}
	seen := map[string]int{}
	for seed := range rounds {
		s, twin := New(), New()
		if seed%2 == 1 {
			s.Level, twin.Level = Level, Level
		}
		before := encodeState(t, s)
		r := commandGenerator{rand.New(rand.NewPCG(uint64(seed), 7)), s}
		for i := range length {
			c := r.command()
			text, err := json.Marshal(c)
			if err != nil {
				continue // NaN and infinity cannot be encoded, so they never reach a log
			}
			var one, two Command
			if json.Unmarshal(text, &one) != nil || json.Unmarshal(text, &two) != nil {
				continue
			}
			index := s.Index + 1 + uint64(r.IntN(3))
			res, res2 := s.Apply(index, one), twin.Apply(index, two)
			if fmt.Sprint(res.Err) != fmt.Sprint(res2.Err) {
				t.Fatalf("seed %d, entry %d: %v and %v", seed, i, res.Err, res2.Err)
			}
			after := encodeState(t, s)
			if res.Err != nil {
				if !bytes.Equal(after[bytes.IndexByte(after, ','):], before[bytes.IndexByte(before, ','):]) { // all but the index
					t.Fatalf("seed %d, entry %d: %s was rejected (%v) but changed the state", seed, i, text, res.Err)
				}
				for _, known := range []error{ErrCommand, ErrStale, ErrUnknown, ErrState, ErrJob, ErrRefused} {
					if errors.Is(res.Err, known) {
						seen[known.Error()]++
					}
				}
			} else {
				seen[string(bytes.SplitN(bytes.TrimPrefix(text[bytes.IndexByte(text, ',')+1:], []byte(`"`)), []byte(`"`), 2)[0])]++
			}
			if i%8 == 0 || i == length-1 {
				if other := encodeState(t, twin); !bytes.Equal(after, other) {
					t.Fatalf("seed %d, entry %d: replicas differ after %s:\n%s\n%s", seed, i, text, after, other)
				}
			}
			before = after
			if r.IntN(20) == 0 { // the twin restarts from a snapshot
				twin = New()
				if err := json.Unmarshal(after, twin); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	for _, what := range []string{
		"join", "leave", "setView", "progress", "submit", "steer", "start", "end", "file", "checkpoint", "quarantine", "release", "note",
		"passKey", "invalid command", "stale view", "not found", "not allowed in the current state", "invalid job", "worker rejected",
	} {
		if seen[what] == 0 {
			t.Errorf("%q did not occur in any round: %v", what, seen)
		}
	}
}

func encodeState(t *testing.T, s *State) []byte {
	t.Helper()
	b, err := json.Marshal(s)
	if err != nil {
		t.Fatalf("encode state: %v", err)
	}
	return b
}

func TestOldEntriesAreIgnored(t *testing.T) {
	s := New()
	s.Apply(5, Command{Note: &Note{Topic: "x", Text: "y"}})
	if r := s.Apply(5, Command{Note: &Note{Topic: "x", Text: "y"}}); !errors.Is(r.Err, ErrStale) || len(s.Events) != 1 {
		t.Errorf("duplicate entry 5: got %v and %d events, want ErrStale and 1", r.Err, len(s.Events))
	}
}

func TestEventLogIsBounded(t *testing.T) {
	s := New()
	for i := range uint64(25_000) {
		s.Apply(i+1, Command{Note: &Note{Topic: "x", Text: "y"}})
	}
	if len(s.Events) != maxEvents || s.Events[0].Sequence != 15_001 || s.Sequence != 25_000 || cap(s.Events) > 2*maxEvents {
		t.Errorf("got %d events from %d to %d with capacity %d, want the newest %d", len(s.Events), s.Events[0].Sequence, s.Sequence, cap(s.Events), maxEvents)
	}
}

func TestEndedJobsAreBounded(t *testing.T) {
	s := New()
	index := uint64(0)
	apply := func(c Command) Result {
		index++
		return s.Apply(index, c)
	}
	for range 300 {
		r := apply(Command{Submit: &Submit{Spec: json.RawMessage(`{"shards":1,"batch-size":1,"epochs":1}`)}})
		if r.Err != nil {
			t.Fatal(r.Err)
		}
		apply(Command{ControlJob: &ControlJob{Job: r.Job, Action: Cancel}})
	}
	if len(s.Jobs) != maxEndedJobs || s.Jobs[len(s.Jobs)-1].ID != "job-300" {
		t.Errorf("got %d jobs, want the newest %d", len(s.Jobs), maxEndedJobs)
	}
}

func TestOldCheckpointsArePruned(t *testing.T) {
	s := New()
	index := uint64(0)
	apply := func(c Command) Result {
		t.Helper()
		index++
		r := s.Apply(index, c)
		if r.Err != nil {
			t.Fatal(r.Err)
		}
		return r
	}
	apply(Command{Submit: &Submit{Spec: json.RawMessage(`{"shards":1,"batch-size":1,"epochs":1,"keep-checkpoints":2}`)}})
	var dropped []string
	save := func(name string, update uint64, best bool) {
		path := name + "/model.safetensors"
		apply(Command{File: &File{Job: "job-1", Node: "a", File: FileState{Path: path, Size: 1, SHA256: "x"}}})
		dropped = append(dropped, apply(Command{Checkpoint: &Checkpoint{Job: "job-1", Name: name, Update: update, Best: best, Files: []string{path}}}).Dropped...)
	}
	save("update-1", 1, false)
	save("best-1", 1, true)
	save("update-2", 2, false)
	save("update-3", 3, false)
	save("best-3", 3, true)
	j := s.Job("job-1")
	if got := fmt.Sprint(dropped); got != "[update-1/model.safetensors best-1/model.safetensors]" {
		t.Errorf("dropped %s", got)
	}
	if len(j.Checkpoints) != 3 || j.LatestCheckpoint().Name != "update-3" || len(j.Files) != 3 {
		t.Errorf("got %+v, newest %+v, %d files", j.Checkpoints, j.LatestCheckpoint(), len(j.Files))
	}
	// Losing a file drops its checkpoint.
	apply(Command{File: &File{Job: "job-1", File: FileState{Path: "update-3/model.safetensors"}}})
	if j.LatestCheckpoint().Name != "update-2" {
		t.Errorf("newest is %q although its file is lost", j.LatestCheckpoint().Name)
	}
}

// newRunningState returns a State with workers 10 and 11 in view 1 of job-1, which has 2 shards, 25
// images and batch size 10.
func newRunningState(t *testing.T) (s *State, apply func(Command) Result) {
	t.Helper()
	s = New()
	index := uint64(9)
	apply = func(c Command) Result {
		index++
		return s.Apply(index, c)
	}
	for _, c := range []Command{
		{Join: &Join{testHello("a", "cpu:0")}},
		{Join: &Join{testHello("a", "cpu:1")}},
		{Submit: &Submit{Spec: json.RawMessage(`{"shards":2,"batch-size":10,"epochs":2}`), Directory: "run"}},
		{Start: &Start{Job: "job-1", Data: testHello("", "").Data, Version: "1"}},
		{SetView: &SetView{Job: "job-1", Members: []Member{{10, []uint32{0}, []uint32{0}}, {11, []uint32{1}, []uint32{1}}}}},
	} {
		if r := apply(c); r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	return s, apply
}

func testHello(machine, device string) Hello {
	return Hello{
		Version: "1", Host: machine, Machine: machine, Device: device, Address: "x:1", Arithmetic: "a CPU with AVX2",
		Data: Dataset{TrainSHA256: "t", ValSHA256: "v", TrainImages: 25, ValImages: 5, Classes: 10},
	}
}

func TestApplyRejectsInvalidCommands(t *testing.T) {
	with := func(change func(h *Hello)) Command {
		h := testHello("b", "cpu:0")
		change(&h)
		return Command{Join: &Join{h}}
	}
	view := func(base uint64, members ...Member) Command {
		return Command{SetView: &SetView{Base: base, Job: "job-1", Members: members}}
	}
	one, two := []uint32{0}, []uint32{1}
	both := []uint32{0, 1}
	for _, c := range []struct {
		name    string
		command Command
		want    error
	}{
		{"a view with a stale base", view(0, Member{10, both, both}), ErrStale},
		{"a view with a future base", view(2, Member{10, both, both}), ErrStale},
		{"a view of a job that does not run", Command{SetView: &SetView{Base: 1, Job: "job-2", Members: []Member{{10, both, both}}}}, ErrStale},
		{"members without a job", Command{SetView: &SetView{Base: 1, Members: []Member{{10, both, both}}}}, ErrCommand},
		{"a view with an unknown worker", view(1, Member{10, one, one}, Member{99, two, two}), ErrStale},
		{"a view that has a worker twice", view(1, Member{10, one, one}, Member{10, two, two}), ErrCommand},
		{"a shard with two owners", view(1, Member{10, both, both}, Member{11, two, nil}), ErrCommand},
		{"an unassigned shard", view(1, Member{10, one, both}), ErrCommand},
		{"an unassigned validation shard", view(1, Member{10, both, one}), ErrCommand},
		{"a shard out of range", view(1, Member{10, []uint32{0, 1, 2}, both}), ErrCommand},
		{"shards out of order", view(1, Member{10, []uint32{1, 0}, both}), ErrCommand},
		{"progress in an older view", Command{Progress: &Progress{Job: "job-1", View: 0, Update: 1}}, ErrStale},
		{"progress in a later view", Command{Progress: &Progress{Job: "job-1", View: 2, Update: 1}}, ErrStale},
		{"progress of another job", Command{Progress: &Progress{Job: "job-2", View: 1, Update: 1}}, ErrStale},
		{"progress beyond the end", Command{Progress: &Progress{Job: "job-1", View: 1, Update: 7}}, ErrCommand},
		{"a ledger epoch out of range", Command{Progress: &Progress{
			Job: "job-1", View: 1, Update: 1, Ledger: []LedgerEntry{{Epoch: 2, From: 6, To: 7}},
		}}, ErrCommand},
		{"a ledger entry across epochs", Command{Progress: &Progress{
			Job: "job-1", View: 1, Update: 4, Ledger: []LedgerEntry{{Epoch: 0, From: 0, To: 4}},
		}}, ErrCommand},
		{"a rollback to a later update", Command{RollBack: &RollBack{Job: "job-1", View: 1, Update: 1}}, ErrCommand},
		{"a rollback in an older view", Command{RollBack: &RollBack{Job: "job-1", View: 0}}, ErrStale},
		{"a device in use", with(func(h *Hello) { h.Machine = "a" }), ErrRefused},
		{"another version", with(func(h *Hello) { h.Version = "2" }), ErrRefused},
		{"another kind of processor", with(func(h *Hello) { h.Arithmetic = "a CPU with AVX512" }), ErrRefused},
		{"other training images", with(func(h *Hello) { h.Data.TrainSHA256 = "u" }), ErrRefused},
		{"other validation images", with(func(h *Hello) { h.Data.ValSHA256 = "u" }), ErrRefused},
		{"fewer images", with(func(h *Hello) { h.Data.TrainImages = 24 }), ErrRefused},
		{"other classes", with(func(h *Hello) { h.Data.Classes = 11 }), ErrRefused},
		{"no address", with(func(h *Hello) { h.Address = "" }), ErrRefused},
		{"removing an unknown worker", Command{Leave: &Leave{Worker: 99, Cause: Silent}}, ErrUnknown},
		{"starting a running job", Command{Start: &Start{Job: "job-1", Data: testHello("", "").Data}}, ErrState},
		{"a checkpoint without its files", Command{Checkpoint: &Checkpoint{Job: "job-1", Name: "update-1", Update: 1, Files: []string{"a"}}}, ErrUnknown},
		{"a file outside its run", Command{File: &File{Job: "job-1", Node: "a", File: FileState{Path: "../a", SHA256: "x"}}}, ErrCommand},
		{"a run directory in use", Command{Submit: &Submit{Spec: json.RawMessage(`{"shards":2,"batch-size":10,"epochs":2}`), Directory: "run"}}, ErrJob},
		{"a run directory with path traversal", Command{Submit: &Submit{
			Spec: json.RawMessage(`{"shards":2,"batch-size":10,"epochs":2}`), Directory: "../run",
		}}, ErrJob},
		{"two commands in one entry", Command{Note: &Note{Topic: "x", Text: "y"}, Leave: &Leave{Worker: 10, Cause: Silent}}, ErrCommand},
		{"an empty entry", Command{}, ErrCommand},
	} {
		s, apply := newRunningState(t)
		before := encodeState(t, s)
		r := apply(c.command)
		if !errors.Is(r.Err, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, r.Err, c.want)
		}
		if after := encodeState(t, s); !bytes.Equal(before[bytes.IndexByte(before, ','):], after[bytes.IndexByte(after, ','):]) {
			t.Errorf("%s changes the state:\n%s\n%s", c.name, before, after)
		}
	}
	_, apply := newRunningState(t)
	if r := apply(Command{Progress: &Progress{Job: "job-1", View: 1, Update: 6, Validated: 2}}); r.Err != nil {
		t.Errorf("progress to the end: %v", r.Err)
	}
	if r := apply(Command{Progress: &Progress{Job: "job-1", View: 1, Update: 5}}); !errors.Is(r.Err, ErrStale) {
		t.Errorf("decreasing progress: got %v, want ErrStale", r.Err)
	}
}

func TestSubmitIsIdempotent(t *testing.T) {
	s := New()
	submit := func(key string) Result {
		return s.Apply(s.Index+1, Command{Submit: &Submit{Spec: json.RawMessage(`{"shards":1,"batch-size":1,"epochs":1}`), Key: key}})
	}
	first := submit("a")
	s.Apply(s.Index+1, Command{ControlJob: &ControlJob{Job: first.Job, Action: Cancel}})
	events := len(s.Events)
	if again := submit("a"); again.Err != nil || again.Job != first.Job || len(s.Jobs) != 1 || len(s.Events) != events {
		t.Errorf("repeated request: got %+v and %d jobs, want %s", again, len(s.Jobs), first.Job)
	}
	for i, key := range []string{"b", "", ""} {
		if r := submit(key); r.Err != nil || len(s.Jobs) != i+2 {
			t.Errorf("another key: got %+v and %d jobs", r, len(s.Jobs))
		}
	}
}

// When a user resumes a run with other options, its job ends and a new job continues in the same
// directory.
func TestNewJobReusesDirectoryOfEndedJob(t *testing.T) {
	s, apply := newRunningState(t)
	dir := s.Job("job-1").Directory
	again := Command{Submit: &Submit{Spec: json.RawMessage(`{"shards":2,"batch-size":10,"epochs":3,"resume":"run"}`), Directory: dir}}
	if r := apply(again); !errors.Is(r.Err, ErrJob) {
		t.Fatalf("a second job in the directory of a running one: got %v, want ErrJob", r.Err)
	}
	apply(Command{ControlJob: &ControlJob{Job: "job-1", Action: Cancel}})
	r := apply(again)
	if r.Err != nil || r.Job == "job-1" || s.Job(r.Job).Directory != dir {
		t.Errorf("after the first has ended: got job %q, error %v, want another one in %q", r.Job, r.Err, dir)
	}
}

func TestHeartbeatIntervalGrowsWithClusterSize(t *testing.T) {
	times := Timeouts(900 * time.Millisecond)
	for workers, want := range map[int]time.Duration{0: 90, 1: 90, 300: 90, 600: 180, 1000: 300, 10_000: 300} {
		if got := times.HeartbeatInterval(workers); got != want*time.Millisecond {
			t.Errorf("%d workers: got %s, want %s", workers, got, want*time.Millisecond)
		}
	}
}

func TestArchiveKeepsManyJobsCompactly(t *testing.T) {
	s := New()
	apply := func(c Command) Result {
		c.Time = 1.8e18 + int64(s.Index)
		return s.Apply(s.Index+1, c)
	}
	submit := Command{Submit: &Submit{
		Spec: json.RawMessage(`{"shards":1,"batch-size":1,"epochs":1,"model":"resnet18","padding":"` + strings.Repeat("x", 1500) + `"}`),
	}}
	apply(Command{SetLevel: &SetLevel{Level: Level}})
	first, records := apply(submit).Job, 0
	for i := range 9_999 {
		submit.Submit.Directory = fmt.Sprintf("20260102-%06d-resnet18", i)
		records += len(apply(Command{ControlJob: &ControlJob{Job: apply(submit).Job, Action: Cancel}}).Archived)
	}
	if r := apply(Command{ControlJob: &ControlJob{Job: first, Action: Cancel}}); len(r.Archived) != 1 || s.Job(first) == nil {
		t.Errorf("the job that ended last was archived at once: %+v", r.Archived)
	}
	if records != 9_899 || len(s.Jobs) != maxEndedJobs || len(s.Archive) != 9_900 {
		t.Errorf("%d records, %d jobs and %d archived", records, len(s.Jobs), len(s.Archive))
	}
	if text, _ := json.Marshal(s.Archive); len(text) > 100*len(s.Archive) {
		t.Errorf("the archive takes %d bytes, want at most 100 a job", len(text))
	}
	if r := apply(Command{ControlJob: &ControlJob{Job: "job-2", Action: Resume}}); !errors.Is(r.Err, ErrState) {
		t.Errorf("resume an archived job: %v", r.Err)
	}
	if s.ArchivedJob("2") != nil || s.ArchivedJob("job-02") != nil {
		t.Error("a job has several IDs")
	}
	r := apply(Command{ControlJob: &ControlJob{Job: "job-2", Action: Remove}})
	removedOnlyIt := s.ArchivedJob("job-2") == nil && s.ArchivedJob("job-3") != nil
	if r.Err != nil || !removedOnlyIt || len(s.RemovedAfter(0)) != 1 {
		t.Errorf("remove an archived job: %v, removals %v", r.Err, s.Removals)
	}
}
