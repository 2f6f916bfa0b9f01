package membership

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

func storedParts(total uint64) partTracker {
	pt := newPartTracker(total)
	for n := range total + 1 {
		pt.get(n).stored = true
	}
	return pt
}

// offer runs assign for one idle worker and returns its part, or 0. The busy workers count as the
// job's other workers.
func (pt *partTracker) offer(worker uint64) uint64 {
	workers := []*peer{{worker: &Worker{ID: worker}, hasStatus: true}}
	for id := range pt.assignments {
		workers = append(workers, &peer{worker: &Worker{ID: id}})
	}
	pt.assign(0, workers)
	return pt.assignments[worker].part
}

// In a script, ?W requests a part for worker W, !W finishes it, -W fails on it, and <W returns the
// worker to the scheduler.
func TestPartAssignment(t *testing.T) {
	for _, c := range []struct {
		name         string
		parts        uint64
		script, want string
	}{
		{"one worker gets them in order", 3, "?1 !1 ?1 !1 ?1 !1 ?1", "1 2 3 0"},
		{"the next part goes to the first idle worker", 5, "?1 ?2 !2 ?2 !1 ?1", "1 2 3 4"},
		{"a failed worker's part goes first", 4, "?1 ?2 -1 !2 ?2", "1 2 failures:1 1"},
		{"an idle worker duplicates a part", 2, "?1 ?2 !2 ?2 !2 ?2 ?1", "1 2 1 0 0"},
		{"a third one does not", 1, "?1 ?2 ?3", "1 1 0"},
		{"failures are counted by part", 2, "?1 -1 ?2 -2 ?3 -3", "1 failures:1 1 failures:2 1 failures:3 fatal"},
		{"one worker counts once", 1, "?1 -1 ?1 -1", "1 failures:1 1 failures:1"},
		{"a returned worker is no failure", 1, "?1 <1 ?2 -2", "1 1 failures:1"},
		{"nor is one that fails on a finished part", 1, "?1 ?2 !1 -2", "1 1 failures:0"},
	} {
		pt := storedParts(c.parts)
		var got []string
		for word := range strings.FieldsSeq(c.script) {
			worker := uint64(word[1] - '0')
			switch p := pt.get(pt.assignments[worker].part); word[0] {
			case '?':
				got = append(got, fmt.Sprint(pt.offer(worker)))
			case '!':
				p.computed = true
			case '<':
				delete(pt.assignments, worker)
			default:
				fatal := pt.recordFailure(worker, "why") != ""
				got = append(got, fmt.Sprint("failures:", len(p.failedOn))+strings.Repeat(" fatal", boolToInt(fatal)))
			}
		}
		if text := strings.Join(got, " "); text != c.want {
			t.Errorf("%s:\n got %s\nwant %s", c.name, text, c.want)
		}
	}
}

// For any worker behaviour and any order of client requests, every part is downloaded once, and
// none has more than two workers.
func TestEveryPartIsDownloadedOnce(t *testing.T) {
	const total, workers = 37, 5
	for seed := range uint64(50) {
		pt, downloaded, random := storedParts(total), map[uint64]int{}, rand.New(rand.NewPCG(seed, 0))
		var have []uint64
		for step := 0; len(downloaded) < total; step++ {
			if step > 10000 {
				t.Fatalf("seed %d: only %d parts are done", seed, len(downloaded))
			}
			switch w := random.Uint64N(workers); {
			case pt.assignments[w].part == 0:
				pt.offer(w)
			case random.IntN(4) == 0:
				pt.recordFailure(w, "why")
			default:
				pt.get(pt.assignments[w].part).computed, have = true, append(have, pt.assignments[w].part)
				delete(pt.assignments, w)
			}
			late, done := have[:len(have)-random.IntN(min(len(have), 3)+1)], uint64(0)
			for slices.Contains(late, done+1) {
				done++
			}
			for _, n := range pt.markDownloaded(done, late) {
				downloaded[n]++
			}
			holders := map[uint64]int{}
			for _, h := range pt.assignments {
				holders[h.part]++
			}
			for n := range uint64(total + 1) {
				if holders[n] > 2 || downloaded[n] > 1 || downloaded[n] == 1 && !slices.Contains(have, n) {
					t.Fatalf("seed %d: part %d has %d workers, and was downloaded %d times", seed, n, holders[n], downloaded[n])
				}
			}
		}
	}
}

func TestPartsAreReassignedAfterFaults(t *testing.T) {
	s := newTestCluster(t)
	var j *Job
	var last LeaseReply
	// expect runs script commands, then advances by d with a client that uploads all wanted inputs.
	// It compares each worker's part.
	expect := func(d time.Duration, want string, commands ...string) {
		t.Helper()
		for _, c := range commands {
			if err := s.exec(strings.Fields(c)); err != nil {
				t.Fatal(err)
			}
		}
		if j == nil {
			j = s.state.Job(s.apply(Command{Submit: &Submit{Spec: json.RawMessage(`{"batch-size":5}`), Attack: &Attack{Parts: 20}}}).Job)
		}
		for end := s.now + d; s.now < end && !j.State.Ended(); s.step() {
			last = s.leader.RenewLease(s.now, j, 0, nil)
			for _, n := range last.Wanted {
				s.leader.MarkPartStored(j.ID, n, false)
			}
		}
		var got []string
		for _, id := range s.state.AttackWorkers(j) {
			needs, _ := s.leader.Assignments(id)
			got = append(got, fmt.Sprint(s.state.Worker(id).shortName(), ":", needs[len(needs)-1].Part))
		}
		if text := strings.ReplaceAll(strings.Join(got, " "), "worker ", ""); text != want {
			t.Fatalf("after %q: got %s, want %s\n%s", commands, text, want, &s.out)
		}
	}
	expect(2*time.Second, "1:1 2:2 3:3 4:4", "cluster level=5", "worker 1 2 3 4 offers=A")
	s.leader.MarkPartStored(j.ID, 2, true)
	if expect(time.Second, "1:1 2:5 3:3 4:4"); !slices.Equal(last.Ready, []uint64{2}) {
		t.Errorf("results %v are ready, want 2", last.Ready)
	}
	expect(2*time.Second, "1:1 2:5 3:3 4:4", "leader b") // no part is interrupted
	expect(2*time.Second, "2:5 3:3 4:4", "kill 1")
	s.leader.MarkPartStored(j.ID, 5, true)
	expect(70*time.Second, "2:1 3:3 4:4") // long parts
	s.worker("2").attackError = "out of memory"
	if expect(time.Second, "3:3 4:4"); last.Present != 3 || last.Usable != 2 || len(last.Failures) != 2 || last.Failures[1] != "worker 2: out of memory" {
		t.Errorf("after an error: %+v", last)
	}
	s.leader.MarkPartStored(j.ID, 3, true)
	expect(time.Second, "3:1 4:4")
	s.worker("3").attackStuck = true
	expect(55*time.Second, "3:1 4:4")
	expect(10*time.Second, "")
	if j.State != JobFailed || !strings.Contains(j.Reason, "part 1 of 20 failed on 3 workers, last on worker 3: it has made no progress") {
		t.Errorf("the job is %s: %s", j.State, j.Reason)
	}
}
