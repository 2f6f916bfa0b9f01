package training

import (
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"mp/run/checkpoint"
	"mp/test/cmdtest"
)

func TestOneWorkerPrintsNoClusterTerms(t *testing.T) {
	t.Parallel()
	args := slices.Concat(cmdtest.TinyTrainArgs(t), []string{"--json=false", "--shards", "1", "--epochs", "10000", "--resume", "auto"})
	p, run := startTraining(t, args...)
	p.Signal(syscall.SIGINT)
	<-p.Done
	stopped, err := os.ReadFile(p.Log)
	mustSucceed(t, err)
	last, err := checkpoint.LatestMeta(run)
	mustSucceed(t, err)

	resume := func(moreEpochs int, flags ...string) string {
		args := []string{"train", "--resume", run, "--http", "none", "--epochs", strconv.Itoa(last.Epoch + moreEpochs)}
		_, stdout, stderr := cmdtest.Run(append(args, flags...)...)
		return stdout + stderr
	}
	_, output, _ := strings.Cut(string(stopped), "\n") // The log begins with the command line.
	output += resume(1)
	cmdtest.WantAll(t, output, "stopped on request", "best top-1")
	if lines := regexp.MustCompile(`.*\b(job|shard|goodput|drain|paused).*`).FindAllString(output, -1); lines != nil {
		t.Errorf("got %q", lines)
	}

	cmdtest.WantAll(t, resume(2, "--verbose"), "starts with 1 worker")
}
