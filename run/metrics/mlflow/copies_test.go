package mlflow

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"mp/internal/rundir"
	"mp/run/checkpoint"
	"mp/run/metrics"
	"mp/run/result"
)

// scenario has copies of a run directory, by name, and their server. At first it has only the copy "a".
type scenario struct {
	t       *testing.T
	server  *fakeServer
	url     string
	root    string
	uids    map[string][]string
	resumes int
}

func newScenario(t *testing.T) *scenario {
	s := &scenario{t: t, root: t.TempDir(), uids: map[string][]string{"a": {"first"}}}
	s.server, s.url = startFake(t)
	s.check(os.Rename(writeFinishedRun(t, ""), s.dir("a")))
	start := &metrics.Start{Directory: s.dir("a"), Job: runEvents("0.1", 0)[0].Start.Job}
	appendEvents(t, s.dir("a"), []metrics.Event{{Time: runEvents("0.1", 0)[0].Time, Kind: metrics.KindStart, Start: start}})
	return s
}

func (s *scenario) dir(name string) string { return filepath.Join(s.root, name) }

func (s *scenario) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// run performs steps of the form "COMMAND COPY [ARGUMENT]; ...". A command that changes a copy also exports it.
func (s *scenario) run(steps string) {
	for step := range strings.SplitSeq(steps, ";") {
		words := append(strings.Fields(step), "", "")
		command, name, argument := words[0], words[1], words[2]
		experiment := ""
		switch command {
		case "export":
			experiment = argument
		case "copy":
			s.check(os.CopyFS(s.dir(argument), os.DirFS(s.dir(name))))
			s.uids[argument] = slices.Clone(s.uids[name])
			continue
		case "unrelated":
			s.uids[name] = []string{"other"}
		case "attack": // the algorithm, and optionally "strong"
			attacked := map[string]byte{"": 0b11110000, "strong": 0b11000000}[words[3]]
			time.Sleep(2 * time.Millisecond) // origins have times in milliseconds
			recordAttack(s.t, s.dir(name), argument, attacked)
		case "withdraw": // the newest result
			store := result.Read(s.dir(name), nil)
			s.check(store.Withdraw([]string{store.Records[len(store.Records)-1].ID}))
		case "resume":
			s.resume(name, argument)
		case "downgrade":
			s.downgrade(name)
			continue
		default:
			s.t.Fatalf("unknown step %q", step)
		}

		e, err := New(Config{URL: s.url, Experiment: experiment, Dir: s.dir(name), UIDs: s.uids[name]})
		s.check(err)
		mustSync(s.t, e, Finished)
	}
}

// resume trains new best weights in a new job. options has further JSON fields of the job, each after a comma.
func (s *scenario) resume(name, options string) {
	s.resumes++
	s.uids[name] = append(s.uids[name], fmt.Sprint("job", s.resumes))
	time.Sleep(5 * time.Millisecond) // later than all that the server has
	start := &metrics.Start{Job: json.RawMessage(`{"model":"simplenet","lr":0.1` + options + `}`)}
	appendEvents(s.t, s.dir(name), []metrics.Event{
		{Time: time.Now(), Kind: metrics.KindStart, Start: start},
		{Time: time.Now(), Kind: metrics.KindValidation, Validation: &metrics.Validation{Update: 1 + s.resumes, Best: true}},
	})

	folder := filepath.Join(s.dir(name), rundir.CheckpointsFolder)
	best := fmt.Sprint("best-", 1+s.resumes)
	weights := checkpoint.FromFloat32s("w", []int64{1}, []float32{float32(1 + s.resumes)})
	_, err := checkpoint.Write(folder, best, &checkpoint.State{Model: []checkpoint.Tensor{weights}})
	s.check(errors.Join(err, checkpoint.SetBest(folder, best)))
}

// downgrade makes the first run on the server look as an earlier version left it. That may also lack the "uid", or
// the "digest" of its keys.
func (s *scenario) downgrade(missing string) {
	run := s.server.runs[0]
	maps.DeleteFunc(run.tags, func(tag, _ string) bool { return tag == jobsTag || strings.HasPrefix(tag, "mp."+resultPrefix) })
	switch missing {
	case "uid":
		delete(run.tags, uidTag)
	case "digest":
		digest := regexp.MustCompile(` [0-9a-f]{8}/`)
		for key, value := range maps.Clone(run.points) {
			delete(run.points, key)
			run.points[digest.ReplaceAllString(key, "/")] = value
			run.times[digest.ReplaceAllString(key, "/")] = run.times[key]
		}
	}
}

// listRobust returns the robust accuracies of the first run on the server that are not NaN.
func (s *scenario) listRobust() (shown []string) {
	for point, value := range s.server.runs[0].points {
		if key, ok := strings.CutSuffix(point, "robust_top1 0"); ok && !math.IsNaN(value) {
			shown = append(shown, fmt.Sprint(parseKey(key).attacks, "=", value))
		}
	}
	slices.Sort(shown)
	return shown
}

func TestCopyChangesOnlyResultsThatItCanJudge(t *testing.T) {
	for _, c := range []struct{ name, steps, want string }{
		{"result of another copy", "copy a b; attack a pgd; attack b square", "pgd-7=50, square-7=50"},
		{"withdrawal in another copy", "attack a pgd; copy a b; attack a square; withdraw b", "square-7=50"},
		{"withdrawn result is not restored", "attack a pgd; copy a b; withdraw a; export b", ""},
		{"withdrawn result is measured again", "attack a pgd; copy a b; withdraw a; attack b pgd strong", "pgd-7=25"},
		{"repetition outlives the withdrawn original", "attack a pgd; copy a b; attack b pgd strong; withdraw a", "pgd-7=25"},
		{"repetition is not reverted", "attack a pgd; copy a b; attack b pgd strong; export a", "pgd-7=25"},
		{"resume outdates all copies' results", "copy a b; attack a pgd; attack b square; resume a", ""},
		{"outdated result is not restored", "attack a pgd; copy a b; resume a; export b", ""},
		{"result of newer weights is not erased", "copy a b; resume a; attack a pgd; export b", "pgd-7=50"},
		{"result of newer weights is not replaced", "copy a b; resume a; attack a pgd; attack b pgd strong", "pgd-7=50"},
		{"outdated copy of a newer result", "attack a pgd; resume a; copy a b; attack a pgd strong; export b", "pgd-7=25"},
		{"earlier version, other copy", "copy a b; attack a pgd; downgrade; attack b square; withdraw b", "pgd-7=50"},
		{"earlier version, withdrawal", "attack a pgd; attack a square; downgrade; withdraw a", "pgd-7=50"},
		{"earlier version, resume", "copy a b; attack b pgd; downgrade; resume a", ""},
		{"earlier version, other key", "attack a pgd; downgrade digest; export a", "pgd-7=50"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newScenario(t)
			s.run(c.steps)
			if got := strings.Join(s.listRobust(), ", "); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
			if got := len(s.server.runs); got != 1 {
				t.Errorf("got %d runs, want 1", got)
			}
		})
	}
}

func TestRunIsFoundUnderAnyNameAndExperiment(t *testing.T) {
	for _, c := range []struct{ name, steps, want string }{
		{"renamed", "export a; copy a b; export b", "mp/b"},
		{"renamed and resumed", "export a; copy a b; resume b", "mp/b"},
		{"renamed after a38c6559", "export a; downgrade; copy a b; export b", "mp/b"},
		{"renamed twice after b4f0a12", "export a; downgrade uid; copy a b; export b; copy b c; export c", "mp/c"},
		{"renamed by a resume", `export a; resume a ,"name":"new"; export a`, "mp/new"},
		{"older copy", "copy a b; resume a; export b", "mp/a"},
		{"another run", "export a; copy a b; unrelated b", "mp/a mp/b"},
		{"copies resumed separately", "copy a b; resume a; resume b; resume a; resume b", "mp/a mp/b"},
		{"copies resumed separately after a38c6559", "copy a b; resume a; downgrade; resume b; export a", "mp/a mp/b"},
		{"experiment is omitted", "export a team; attack a pgd; resume a", "team/a"},
		{"another experiment is named", "export a team; export a other", "team/a other/a"},
		{"default experiment is named", "export a team; export a mp; copy a b; export b", "team/a mp/b"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newScenario(t)
			s.run(c.steps)
			var runs []string
			for _, r := range s.server.runs {
				runs = append(runs, r.experiment+"/"+r.name)
			}
			if got := strings.Join(runs, " "); got != c.want {
				t.Errorf("got the runs %q, want %q", got, c.want)
			}
		})
	}
}

func TestNameGivenOnTheServerIsKept(t *testing.T) {
	s := newScenario(t)
	s.run("export a")
	s.server.runs[0].name = "mine"
	s.run("resume a")
	if got := s.server.runs[0].name; got != "mine" {
		t.Errorf("got the name %q, want mine", got)
	}
}

func TestChangedOptionsBecomeTags(t *testing.T) {
	for _, c := range []struct{ name, steps, want string }{
		{"unchanged", "resume a", "map[]"},
		{"changed and added", `resume a ,"lr":0.5,"adversarial":"pgd"`, "map[adversarial:pgd lr:0.5]"},
		{"reverted", `resume a ,"lr":0.5,"adversarial":"pgd"; resume a`, "map[adversarial:none lr:0.1]"},
		{"older copy", `copy a b; resume a ,"lr":0.5; export b`, "map[lr:0.5]"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newScenario(t)
			s.run("export a; " + c.steps)
			options := map[string]string{}
			for tag, value := range s.server.runs[0].tags {
				if name, ok := strings.CutPrefix(tag, optionTagPrefix); ok {
					options[name] = value
				}
			}
			if got := fmt.Sprint(options); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func TestOlderCopyKeepsTheStatus(t *testing.T) {
	s, url := startFake(t)
	events := runEvents("1", 5)
	sendEvents(t, url, nil, events, Finished)
	sendEvents(t, url, events[:3], nil, "")
	if got := s.runs[0].status; got != Finished {
		t.Errorf("got the status %s, want %s", got, Finished)
	}
}
