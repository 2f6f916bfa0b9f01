package errand

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// In a script, ?W asks for a part for worker W, !W finishes it, -W fails on it, and <W returns the worker to the scheduler.
func TestWhoGetsWhichPart(t *testing.T) {
	for _, c := range []struct {
		name         string
		parts        int
		script, want string
	}{
		{"one worker gets them in order", 3, "?1 !1 ?1 !1 ?1 !1 ?1", "0 first 1 first 2 first -"},
		{"the next part goes to the first idle worker", 5, "?1 ?2 !2 ?2 !1 ?1", "0 1 first 2 first 3"},
		{"a failed worker's part goes first", 4, "?1 ?2 -1 !2 ?2", "0 1 failures:1 first 0"},
		{"an idle worker duplicates a part", 2, "?1 ?2 !2 ?2 !2 ?2 !1", "0 1 first 0 first - late"},
		{"a third one does not", 1, "?1 ?2 ?3", "0 0 -"},
		{"failures are counted by part", 2, "?1 -1 ?2 -2 ?3 -3", "0 failures:1 0 failures:2 0 failures:3"},
		{"one worker counts once", 1, "?1 -1 ?1 -1", "0 failures:1 0 failures:1"},
		{"a returned worker is no failure", 1, "?1 <1 ?2", "0 failures:0 0"},
		{"nor is one that fails on a finished part", 1, "?1 ?2 !1 -2", "0 0 first failures:0"},
	} {
		d, has := make(deal, c.parts), map[uint64]int{}
		var got []string
		for _, word := range strings.Fields(c.script) {
			switch worker := uint64(word[1] - '0'); word[0] {
			case '?':
				i, ok := d.next()
				has[worker], got = i, append(got, map[bool]string{true: fmt.Sprint(i), false: "-"}[ok])
			case '!':
				got = append(got, map[bool]string{true: "first", false: "late"}[d.finish(has[worker])])
			default:
				got = append(got, fmt.Sprint("failures:", d.release(has[worker], worker, word[0] == '-')))
			}
		}
		if text := strings.Join(got, " "); text != c.want {
			t.Errorf("%s:\n got %s\nwant %s", c.name, text, c.want)
		}
	}
}

// Whatever workers do, every part is finished once, and none is with more than two.
func TestEveryPartIsDone(t *testing.T) {
	const parts, workers = 37, 5
	for seed := range uint64(50) {
		d, has, finished, random := make(deal, parts), map[uint64]int{}, map[int]int{}, rand.New(rand.NewPCG(seed, 0))
		for step := 0; len(finished) < parts; step++ {
			if step > 10000 {
				t.Fatalf("seed %d: only %d parts are done", seed, len(finished))
			}
			w := random.Uint64N(workers)
			part, busy := has[w]
			switch delete(has, w); {
			case !busy:
				if i, ok := d.next(); ok {
					has[w] = i
				}
			case random.IntN(4) == 0:
				d.release(part, w, true)
			case d.finish(part):
				finished[part]++
			}
			for i, p := range d {
				if p.holders < 0 || p.holders > 2 || finished[i] > 1 {
					t.Fatalf("seed %d: part %d is with %d workers, and was finished %d times", seed, i, p.holders, finished[i])
				}
			}
		}
	}
}
