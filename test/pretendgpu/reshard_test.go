package pretendgpu

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"mp/coordinator/server"
	"mp/run/result"
	"mp/test/testenv"
	"mp/test/testutil"
)

// A PGD job on two machines loses one GPU and then its whole machine. One GPU reproduces every step.
func TestReshardedJobVerifies(t *testing.T) {
	testenv.Long(t)
	const perMachine = 2
	data, c := generateImages(t, 50), newMachineCluster(t, 2*perMachine)
	c.addMachine("a", perMachine, data)
	c.addMachine("b", perMachine, data)
	c.submit(data, strings.Fields("--model wrn-10-1 --epochs 1000 --adversarial pgd --adv-steps 1 --adv-warmup 0 --adv-watch-images 2 "+
		"--image-size 16 --reshard-after 100ms --batch-size 12 --gpu-layers library")...)
	show := func() server.JobDetail { return decodeOutput[server.JobDetail](t, c.mp("jobs", "show", "1", "--json")) }
	awaitStep := func(gpus, shards int) {
		var d server.JobDetail
		testutil.WaitUntil(t, fmt.Sprint("the job has ", shards, " shards"), func() bool {
			time.Sleep(200 * time.Millisecond) // a command is too expensive to repeat faster
			d = show()
			return d.GPUUse != nil && d.GPUUse.GPUs == gpus && d.GPUUse.Shards == shards
		})
		if d.GPUUse.Utilization < 0.95 {
			t.Errorf("got %s, want at least 95 %%", d.GPUUse)
		}
		testutil.WaitUntil(t, "a step has finished", func() bool { return show().Job.Update > d.Job.Update })
	}
	awaitStep(4, 4)
	_ = c.workers["a"][0].Process.Kill() // awaitStep fails if it still runs
	awaitStep(3, 3)
	_ = c.workers["a"][1].Process.Kill()
	awaitStep(2, 4)
	if text := c.mp("jobs", "show", "1"); !strings.Contains(text, fmt.Sprintf("\n%d GPUs, 100 %% busy", perMachine)) {
		t.Errorf("the use of the GPUs is not stated:\n%s", text)
	}
	c.mp("jobs", "drain", "1")
	testutil.WaitUntil(t, "the job is drained", func() bool { return show().Job.State == "paused" })
	run := filepath.Join(c.dir, "fetched")
	c.mp("jobs", "fetch", "1", "--out", run)
	v := decodeOutput[result.VerifyResult](t, runOnGPUs(t, nil, "verify", run, "--all", "--json"))
	if want := int(show().Job.Update); !v.Passed || v.Updates < want {
		t.Errorf("got %+v, want %d verified updates", v, want)
	}
}
