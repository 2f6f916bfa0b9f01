package sequences

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/run/web"
	"mp/test/testenv"
)

// fixedStudySeeds has a local study and one on a cluster, which odd seeds use.
var fixedStudySeeds = []uint64{2, 1}

// TestViewsAgree trains, interrupts, resumes, attacks, edits images and withdraws results. After each step, every view
// must show the figures that the test has counted.
func TestViewsAgree(t *testing.T) {
	python := testenv.Python(t)
	stubs, err := stubLibtorch(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for _, seed := range chosenSeeds(fixedStudySeeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			s := newStudy(t, seed, stubs)
			s.python = python
			if err := s.execute(); err != nil {
				failure := fmt.Sprintf("%v\n\nCommands:\n    %s\n\n%s", err, strings.Join(s.transcript, "\n    "), s.logTails())
				t.Fatalf("%s\nTo run it again: go test ./test/sequences -run TestViewsAgree -seed %d", strings.ReplaceAll(failure, s.dir+"/", ""), seed)
			}
			if *firstSeed == 0 && !s.hasCorrectedImage {
				t.Error("no attack has corrected an image, so robust and attacked accuracy cannot be told apart: choose another seed")
			}
		})
	}
}

// study is a user's work on one model.
type study struct {
	*cluster
	r           *rand.Rand
	isOnCluster bool
	page        *httptest.Server // outlives the steps, as do its caches
	python      string

	studied           studiedRun
	method            int // an index of studyMethods
	epochSteps        int
	edits             int
	outputs           int  // folders so far
	hasCorrectedImage bool // an image was wrong before an attack, and correct after it
}

// studiedRun is the newest run of a study.
type studiedRun struct {
	dir         string // on a cluster, the fetched copy
	job         string // empty for a local run
	state       string
	methodEpoch int // the last epoch of the previous method
	attacks     []*countedAttack
}

func newStudy(t *testing.T, seed uint64, withoutLibtorch []string) *study {
	c := &cluster{shell: &shell{}, dir: t.TempDir(), withoutLibtorch: withoutLibtorch, tracker: newTracker(t)}
	t.Cleanup(c.close)
	s := &study{cluster: c, r: rand.New(rand.NewPCG(seed, 0)), isOnCluster: seed%2 == 1}
	if s.isOnCluster {
		c.reserveNodes(t, 1, 1)
	}

	const archive = "../../cmd/testdata/released/07b6f33/files.tar.gz"
	if out, err := exec.Command("tar", "-xzf", archive, "-C", c.dir, "--exclude=*.pack*", "images", modelFile).CombinedOutput(); err != nil {
		t.Fatalf("extract the images: %v\n%s", err, out)
	}
	if err := errors.Join(os.Mkdir(c.path("bin"), 0o755), os.Symlink(testBinary(), c.path("bin", "mp"))); err != nil {
		t.Fatal(err)
	}

	page, err := web.New(web.Config{Runs: c.path("runs")})
	if err != nil {
		t.Fatal(err)
	}
	s.page = httptest.NewUnstartedServer(page)
	s.page.Config.ConnContext = web.ConnContext
	s.page.Start()
	t.Cleanup(s.page.Close)
	return s
}

func (s *study) execute() error {
	if s.isOnCluster {
		if err := errors.Join(s.startCoordinators(s.nodes...), s.startWorker(0, "")); err != nil {
			return err
		}
	}
	for _, apply := range s.drawSteps() {
		if err := apply(); err != nil {
			return err
		}
		if err := s.checkViews(); err != nil {
			return err
		}
	}
	return nil
}

// drawSteps returns every kind of step, and some more, in a random order. Each change is followed by an attack, which
// makes it known.
func (s *study) drawSteps() []func() error {
	type steps = []func() error
	attack := func(kinds ...attackKind) func() error {
		return func() error { return s.attack(pick(s.r, kinds...), pick(s.r, "best", "best", "last")) }
	}
	attackBest := func(kind attackKind) func() error {
		return func() error { return s.attack(kind, "best") }
	}
	anyAttack := attack(attackKinds...)

	parts := []steps{
		{s.interrupt, anyAttack, s.changeMethod, attackBest(attackKinds[0])},
		{s.editImages, anyAttack},
		{attackBest(attackKinds[1]), attackBest(attackKinds[2]), s.withdraw},
	}
	if *firstSeed != 0 { // CI has no time for them
		for range 4 {
			parts = append(parts, steps{pick(s.r, s.extend, s.changeMethod, s.editImages, s.withdraw, anyAttack), pick(s.r, anyAttack, s.withdraw)})
		}
	}
	s.r.Shuffle(len(parts), func(i, j int) { parts[i], parts[j] = parts[j], parts[i] })
	return append(steps{s.train, attackBest(attackKinds[0])}, slices.Concat(parts...)...)
}

// locate returns the arguments that name the run for `mp runs` commands.
func (s *study) locate() []string {
	if s.isOnCluster {
		return []string{s.studied.job, "--coordinator=" + s.address}
	}
	return []string{s.studied.dir}
}

func (s *study) runName() string { return filepath.Base(s.studied.dir) }

// newOutput returns the path of a folder that does not exist yet.
func (s *study) newOutput() string {
	s.outputs++
	return s.path(fmt.Sprint("out", s.outputs))
}
