package training

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"mp/internal/exitcode"
	"mp/internal/process"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

// startBatchScript runs cluster.sh with one task under a mock Slurm. The mock srun writes the task's PID to task.pid in the returned
// directory, and reports a drained task as if another one had been killed. The mock scontrol logs its arguments to scontrol.log.
func startBatchScript(t *testing.T, flags string) (p *process.Process, dir string) {
	args, _ := cmdtest.ShortTrainArgs(t)
	dir = t.TempDir()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"srun":     `while [[ $1 == -* ]]; do shift; done; "$@" & echo $! >"$CLUSTER/task.pid"; wait $!; code=$?; exit $((code == 85 ? 137 : code))`,
		"scontrol": `echo "$*" >>"$CLUSTER/scontrol.log"; echo JobState=RUNNING`,
		"hostname": "echo 127.0.1.1",
		"mp":       fmt.Sprintf(`exec %q "$@"`, program),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/bash\n"+text+"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	id := os.Getpid() % 10000 // the script derives its port from it
	for ; ; id = (id + 1) % 10000 {
		if l, err := net.Listen("tcp", fmt.Sprint(":", 20000+id)); err == nil {
			l.Close()
			break
		}
	}
	p, err = process.Start(process.Config{Name: "cluster.sh", Program: "bash", Log: filepath.Join(dir, "log"),
		Args:     append([]string{"../../deploy/slurm/cluster.sh", args[1]}, strings.Fields("--model simplenet --image-size 32 --batch-size 8 --threads 1 --warmup 0 --pictures=false "+flags)...),
		ExtraEnv: []string{"PATH=" + dir + ":" + os.Getenv("PATH"), "CLUSTER=" + dir, "SLURM_NTASKS=1", fmt.Sprint("SLURM_JOB_ID=", id)}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Kill(-p.Pid, syscall.SIGKILL); <-p.Done })
	return p, dir
}

// Slurm's default process tracking signals only the task.
func TestSlurmJobIsSavedAndRequeued(t *testing.T) {
	p, dir := startBatchScript(t, "--epochs 5000")
	read := func(name string) string {
		text, _ := os.ReadFile(filepath.Join(dir, name))
		return strings.TrimSpace(string(text))
	}
	testutil.WaitUntil(t, "the job trains", func() bool { return strings.Contains(read("log"), "checkpoint update-") || cmdtest.HasExited(p) })
	task, err := strconv.Atoi(read("task.pid"))
	if err != nil || cmdtest.HasExited(p) || syscall.Kill(task, syscall.SIGUSR1) != nil {
		t.Fatalf("no task is running:\n%s", read("log"))
	}
	testutil.WaitUntil(t, "the script exits", func() bool { return cmdtest.HasExited(p) })
	if p.Code != exitcode.Drained || !strings.Contains(read("scontrol.log"), "requeue") {
		t.Errorf("%s after scontrol %q, want exit status 85 after a requeue:\n%s", p.Cause, read("scontrol.log"), read("log"))
	}
}

func TestSlurmJobFailsWithItsTraining(t *testing.T) {
	p, _ := startBatchScript(t, "--epochs 20 --lr 1000 --weight-decay 1")
	testutil.WaitUntil(t, "the script exits", func() bool { return cmdtest.HasExited(p) })
	if log := strings.Join(process.LastLines(p.Log, 50), "\n"); p.Code != exitcode.Failed || !strings.Contains(log, "NaN or infinite") {
		t.Errorf("%s, want exit status 1 and the reason:\n%s", p.Cause, log)
	}
}
