package process

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"mp/internal/exitcode"
	"mp/test/testutil"
)

func TestRestartPolicy(t *testing.T) {
	type end struct {
		code  int
		lived time.Duration
	}
	const short, steady = time.Second, StableAfter
	for _, c := range []struct {
		name string
		ends []end
		want Decision // after the last exit
	}{
		{"done", []end{{exitcode.Done, short}}, Decision{}},
		{"drained", []end{{exitcode.Drained, short}}, Decision{}},
		{"refused", []end{{exitcode.BadInput, steady}}, Decision{Failed: true}},
		{"first crash", []end{{-1, short}}, Decision{Restart: true, Backoff: InitialBackoff}},
		{"third crash", []end{{-1, short}, {1, short}, {-1, short}}, Decision{Restart: true, Backoff: 4 * InitialBackoff}},
		{"crash after a stable run", []end{{-1, short}, {1, short}, {-1, steady}}, Decision{Restart: true, Backoff: InitialBackoff}},
		{"never stable", []end{{1, short}, {1, short}, {1, short}, {1, short}, {1, short}, {1, short}}, Decision{Failed: true}},
		{"once stable", []end{{1, steady}, {1, short}, {1, short}, {1, short}, {1, short}, {1, short}},
			Decision{Restart: true, Backoff: 32 * InitialBackoff}},
	} {
		var count RestartPolicy
		var got Decision
		for _, e := range c.ends {
			got = count.OnExit(e.code, e.lived)
		}
		if got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
	count := RestartPolicy{WasStable: true, Crashes: 1000}
	if got := count.OnExit(-1, short); got.Backoff != MaxBackoff {
		t.Errorf("after a thousand crashes: pause %v, want %v", got.Backoff, MaxBackoff)
	}
}

func TestSupervisorRestartsAndReportsOutput(t *testing.T) {
	dir := t.TempDir()
	log, count := filepath.Join(dir, "1.log"), filepath.Join(dir, "count")
	script := `echo x >>` + count + `; if [ $(wc -l <` + count + `) -lt 3 ]; then echo "no luck" >&2; exit 1; fi; exit 0`
	var logged []string
	s := Supervisor{
		Config:    Config{Name: "worker 1", Program: "/bin/sh", Args: []string{"-c", script}, Log: log},
		OnFailure: func(text string, lines []string) { logged = append(logged, text+": "+strings.Join(lines, "|")) },
	}
	last, lost, err := s.Run(t.Context())
	if err != nil || lost || last.Code != exitcode.Done || s.Starts() != 3 {
		t.Fatalf("ended with %+v, lost %v, %v after %d starts; want 0 after 3", last, lost, err, s.Starts())
	}
	if len(logged) != 2 || !strings.Contains(logged[0], "worker 1 (pid ") ||
		!strings.Contains(logged[0], "exit status 1; restarting in 200ms: no luck") {
		t.Errorf("logged %q", logged)
	}
	if got := LastLines(log, 9); len(got) != 0 {
		t.Errorf("got output %q from the last start, want none", got)
	}
}

func TestChildThatJoinedIsAlwaysRestarted(t *testing.T) {
	for _, c := range []struct{ joins, starts int }{{0, 1}, {maxCrashes + 1, maxCrashes + 2}} {
		s := Supervisor{Config: Config{Name: "w", Program: "/bin/sh", Args: []string{"-c", "exit 1"}}}
		s.Joined = func() bool {
			if s.Starts() == c.joins {
				s.Config.Args = []string{"-c", "exit 64"}
			}
			return s.Starts() <= c.joins
		}
		if _, lost, err := s.Run(t.Context()); err != nil || !lost || s.Starts() != c.starts {
			t.Errorf("after %d joins: %d starts, lost %v, %v; want %d starts", c.joins, s.Starts(), lost, err, c.starts)
		}
	}
}

func TestSupervisorStopsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	s := Supervisor{Config: Config{Name: "w", Program: "/bin/sh",
		Args: []string{"-c", "trap 'exit 85' TERM; echo ready; while :; do sleep 0.01; done"}, Log: filepath.Join(t.TempDir(), "log")}}
	ended := make(chan *Process)
	go func() {
		last, _, err := s.Run(ctx)
		if err != nil {
			t.Error(err)
		}
		ended <- last
	}()
	testutil.WaitUntil(t, "the child is ready", func() bool { return len(LastLines(s.Config.Log, 1)) == 1 })
	cancel()
	if last := <-ended; last.Code != exitcode.Drained {
		t.Errorf("child ended with %d (%s), want %d", last.Code, last.Cause, exitcode.Drained)
	}
	if s.Current() != nil {
		t.Errorf("a child is still running")
	}
}

func TestMissingProgram(t *testing.T) {
	s := Supervisor{Config: Config{Name: "w", Program: "/nowhere/mp", Log: filepath.Join(t.TempDir(), "log")}}
	if _, lost, err := s.Run(t.Context()); err == nil || !lost || !strings.Contains(err.Error(), "start w") {
		t.Errorf("got lost %v, %v", lost, err)
	}
}

// A child must not outlive its parent, even after SIGKILL. The test starts a parent that starts a
// child.
func TestChildDiesWithItsParent(t *testing.T) {
	if log, ok := os.LookupEnv("CMD_TEST_PARENT"); ok {
		if _, err := Start(Config{Name: "child", Program: "/bin/sh",
			Args: []string{"-c", "echo $$; sleep 60"}, Log: log}); err != nil {
			t.Fatal(err)
		}
		select {}
	}
	dir := t.TempDir()
	log := filepath.Join(dir, "child.log")
	t.Setenv("CMD_TEST_PARENT", log)
	parent, err := Start(Config{Name: "parent", Program: os.Args[0],
		Args: []string{"-test.run", "^TestChildDiesWithItsParent$"}, Log: filepath.Join(dir, "parent.log")})
	if err != nil {
		t.Fatal(err)
	}
	testutil.WaitUntil(t, "the child is there", func() bool { return len(LastLines(log, 1)) == 1 })
	pid, err := strconv.Atoi(LastLines(log, 1)[0])
	if err != nil {
		t.Fatal(err)
	}
	parent.Signal(syscall.SIGKILL)
	<-parent.Done
	testutil.WaitUntil(t, "the child is gone", func() bool { return syscall.Kill(pid, 0) != nil || testutil.HasExited(pid) })
}

// After an out-of-memory kill, one of several workers is dropped, and a sole worker is retried
// before it fails.
func TestOOMKill(t *testing.T) {
	for _, c := range []struct {
		name   string
		others bool
		starts int
		want   string
	}{
		{"one of several", true, 1, "to leave memory for the other workers"},
		{"alone", false, maxOOMKills, "out of memory (killed by the kernel); not restarting it"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			count := filepath.Join(dir, "count")
			var logged []string
			s := Supervisor{
				Config: Config{Name: "worker 1", Program: "/bin/sh",
					Args: []string{"-c", "echo x >>" + count + "; kill -9 $$"}, Log: filepath.Join(dir, "log")},
				OnFailure: func(text string, _ []string) { logged = append(logged, text) },
				TryDrop:   func() bool { return c.others },
				OOMKills: func() int {
					text, _ := os.ReadFile(count)
					return strings.Count(string(text), "x")
				},
			}
			last, lost, err := s.Run(t.Context())
			if err != nil || !lost || !last.OutOfMemory || s.Starts() != c.starts || !strings.HasSuffix(logged[len(logged)-1], c.want) {
				t.Errorf("%d starts, lost %v, %v: %s", s.Starts(), lost, err, strings.Join(logged, "\n"))
			}
		})
	}
}
