package membership

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
)

var update = flag.Bool("update", false, "rewrite testdata/*.txt with the current transcripts")

// TestScripts runs the scripts in testdata, in which each command is followed by its expected
// transcript. testCluster.exec lists the commands. `go test -update` rewrites the transcripts.
func TestScripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no scripts: %v", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			got := runScript(t, string(text))
			if *update {
				if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
				return
			}
			if got != string(text) {
				t.Errorf("%s differs; with -update it would be:\n%s", file, got)
			}
		})
	}
}

// runScript runs the commands of a script (lines that start with "> ") and returns the script with
// their output. Lines that start with "#" are kept.
func runScript(t *testing.T, script string) string {
	s := newTestCluster(t)
	var out strings.Builder
	for line := range strings.Lines(script) {
		line = strings.TrimRight(line, "\n")
		switch {
		case strings.HasPrefix(line, "#") || line == "":
			out.WriteString(line + "\n")
		case strings.HasPrefix(line, "> "):
			out.WriteString(line + "\n")
			if err := s.exec(strings.Fields(line[2:])); err != nil {
				s.printf("error: %v", err)
			}
			s.checkReplicas()
			out.WriteString(s.out.String())
			s.out.Reset()
		}
	}
	return out.String()
}

func (s *testCluster) printf(format string, args ...any) {
	fmt.Fprintf(&s.out, format+"\n", args...)
}

// parseArgs splits arguments into positional words and key=value options.
func parseArgs(args []string) (words []string, opts map[string]string) {
	opts = map[string]string{}
	for _, a := range args {
		if k, v, ok := strings.Cut(a, "="); ok {
			opts[k] = strings.ReplaceAll(v, "_", " ")
		} else {
			words = append(words, a)
		}
	}
	return words, opts
}

func atoi(s string, fallback int) int {
	if n, err := strconv.Atoi(s); err == nil {
		return n
	}
	return fallback
}

func atof(s string) float64 {
	f, _ := strconv.ParseFloat(s, 64)
	return f
}

func (s *testCluster) exec(args []string) error {
	words, o := parseArgs(args)
	command, words := words[0], words[1:]
	if s.leader == nil && command != "cluster" {
		s.electLeader("")
	}
	switch command {
	case "cluster": // [min=N] [dismiss=yes] [embedded=yes] [crew=N] [version=V] [early=EPOCHS] [standby=SECONDS]
		s.config.MinWorkers, s.config.Dismiss, s.config.ExpectedWorkers, s.config.Version = atoi(o["min"], 1), o["dismiss"] != "", atoi(o["crew"], 0), o["version"]
		s.config.StandbyAfter = time.Duration(atoi(o["standby"], 0)) * time.Second
		s.config.Embedded = o["embedded"] != ""
		s.earlyStopEpochs = uint32(atoi(o["early"], 0))
		s.electLeader("a")
		s.converge()
	case "leader": // NAME [version=V]: another coordinator becomes leader, and every live worker reconnects
		if v := o["version"]; v != "" {
			s.config.Version = v
		}
		s.electLeader(words[0])
		for _, a := range s.workers {
			if a.alive && !a.stopped && a.id != 0 {
				s.sendHello(a)
			}
		}
		s.converge()
	case "worker":
		// NAME... [host=] [device=] [images=] [classes=] [speed=seconds] [arith=] [offers=A,B]
		// [vector=] [lacks=hash] [replica=hash] [unsaving=yes] [key=] [expect=N] ...: starts or restarts workers
		for _, name := range words {
			s.startWorker(name, o)
		}
		s.converge()
	case "kill": // NAME...
		for _, name := range words {
			a := s.worker(name)
			a.alive = false
			s.leader.Disconnected(s.now, a.id, a.session, "connection reset")
		}
		s.converge()
	case "revoke": // NAME
		a := s.worker(words[0])
		a.alive = false
		s.leader.Disconnected(s.now, a.id, a.session, TokenRevoked)
		s.converge()
	case "link": // NAME SECONDS
		s.worker(words[0]).link = atof(words[1])
	case "pace": // DURATION: runs, and prints the throughput
		from := s.state.Running().Update
		if err := s.exec([]string{"run", words[0]}); err != nil {
			return err
		}
		s.printf("%d updates", s.state.Running().Update-from)
	case "fail": // NAME TEXT...: the worker reports a failed step and exits
		a := s.worker(words[0])
		st := a.status
		st.Fault = &Fault{View: st.View, Suspect: a.id, Kind: kindLocal, Text: strings.Join(words[1:], " ")}
		s.leader.HandleHeartbeat(s.now, a.id, st)
		a.alive = false
		s.leader.Disconnected(s.now, a.id, a.session, "connection reset")
		s.converge()
	case "stop": // NAME: the worker gets SIGSTOP
		s.worker(words[0]).stopped = true
	case "continue":
		s.worker(words[0]).stopped = false
	case "drain": // NAME...: the worker gets SIGTERM
		for _, name := range words {
			s.worker(name).status.Leaving = true
		}
	case "set": // NAME key=value: speed, skew, inbound, stuck, faulty, fail
		a := s.worker(words[0])
		a.shardSeconds, a.skew, a.inbound = max(atof(o["speed"]), baseShardSeconds), atof(o["skew"]), atof(o["inbound"])
		a.stuck, a.accuses, a.status.Failure = o["stuck"] != "", o["faulty"], o["fail"]
	case "crowd": // SECONDS: the machine has one core too few
		s.coreWait = atof(words[0])
		for _, a := range s.workers {
			a.skew = 0
		}
	case "submit": // [shards=] [batch=] [epochs=] [min=] [name=] [train=hash] [open=yes] [max=] [priority=] [mixed=yes] [device=] [reshard=] [key=]
		spec := fmt.Sprintf(`{"shards":%d,"batch-size":%d,"epochs":%d,"name":%q,"keep-checkpoints":2}`,
			atoi(o["shards"], 4), atoi(o["batch"], 10), atoi(o["epochs"], 2), o["name"])
		if o["device"] != "" {
			spec = `{"device":"` + o["device"] + `",` + spec[1:]
		}
		if o["reshard"] != "" {
			spec = `{"reshard-after":"` + o["reshard"] + `",` + spec[1:]
		}
		submit := &Submit{Spec: json.RawMessage(spec), Key: o["key"], MinWorkers: uint32(atoi(o["min"], 0)), Data: Dataset{TrainSHA256: o["train"]}}
		submit.Sharing = Sharing{MaxWorkers: uint32(atoi(o["max"], 0)), Priority: int32(atoi(o["priority"], 0)), MixedDevices: o["mixed"] != ""}
		if o["open"] != "" {
			submit.AutoShards, submit.AutoOptions = true, []string{"precision"}
		}
		s.apply(Command{Submit: submit})
		s.converge()
	case "steer": // JOB ACTION
		s.apply(Command{ControlJob: &ControlJob{Job: words[0], Action: JobAction(words[1])}})
		s.converge()
	case "checkpoint": // JOB: rank 0 saves
		s.saveCheckpoint(s.state.Job(words[0]))
	case "run": // DURATION
		d, err := time.ParseDuration(words[0])
		if err != nil {
			return err
		}
		for end := s.now + d; s.now < end; {
			s.step()
		}
	case "view":
		s.printView()
	case "jobs":
		for _, j := range s.state.Jobs {
			s.printf("%s %s%s update %d of %d, %d epochs done: %s",
				j.ID, j.State, map[bool]string{true: " (parked)"}[j.Parked], j.Update, j.Updates(), j.EpochsDone, j.Reason)
		}
	case "waiting":
		for _, j := range s.state.Jobs {
			if why := s.state.Waiting(j); why != "" {
				s.printf("%s: %s", j.ID, why)
			}
		}
	case "damage": // NAME HASH: it drops the job, and downloads this dataset again
		a := s.worker(words[0])
		a.options["lacks"], a.status.Job, a.status.CaughtUp, a.status.Update = words[1], "", false, 0
		s.handleAssignments(a)
		s.leader.HandleHeartbeat(s.now, a.id, a.status)
		s.converge()
	case "option": // NAME key=value: changes an option of worker
		maps.Copy(s.worker(words[0]).options, o)
	case "binding": // JOB
		s.printf("%s", s.state.Job(words[0]).Binding.describe())
	case "spec": // JOB
		s.printf("%s", s.state.Job(words[0]).Spec)
	case "ledger": // JOB
		for _, l := range s.state.Job(words[0]).Ledger() {
			s.printf("epoch %d: %d of %d images, missing %d, repeated %d, %s", l.Epoch, l.Images, l.ExpectedImages, l.Missing, l.Repeated,
				map[bool]string{false: "not over", true: fmt.Sprintf("whole, hash agrees %v", l.Hash == l.ExpectedHash)}[l.Complete])
		}
	case "workers":
		for _, w := range s.state.Workers {
			s.printf("%s: %s", w.displayName(), s.leader.WorkerInfo(s.state, w.ID).State)
		}
	default:
		return fmt.Errorf("no command %q", command)
	}
	return nil
}
