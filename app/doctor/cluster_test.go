package doctor

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"mp/protocol/mppb"
)

func TestClusterFindings(t *testing.T) {
	on := func(id uint64, host string) *mppb.WorkerInfo {
		return &mppb.WorkerInfo{Worker: id, Name: fmt.Sprint("w", id), Host: host, Machine: host, Address: fmt.Sprint(host, ":", id)}
	}
	three := []*mppb.WorkerInfo{on(1, "a"), on(2, "a"), on(3, "b")}
	for name, c := range map[string]struct {
		workers []*mppb.WorkerInfo
		blocked uint64 // by a firewall
		want    []string
	}{
		"no workers":  {nil, 0, []string{"missing workers: none has joined"}},
		"one machine": {three[:2], 0, []string{"ok w2: reachable at a:2", "note machines: all workers are on one machine"}},
		// One machine takes 720/100 = 7.2 s for 720 images. Two take 3.6 s, and 3.6 s to send 45 MB at 12.5 MB/s.
		"a slow direction": {three, 0, []string{
			"ok a to b: 1,000 Mbit/s, round trip 2 ms", "ok b to a: 100 Mbit/s",
			"from a batch size of about 720 for job-1: 45.0 MB of gradients at 100 Mbit/s, 100 images/s",
		}},
		"a closed port": {three, 2, []string{"ok w1", "missing w2: w3 cannot reach it at a:2: timed out", "ok w3"}},
		"no link":       {three, 3, []string{"missing w3: w1 cannot reach it", "missing b to a: not measured: timed out"}},
	} {
		check := clusterCheck{workers: c.workers, probe: func(r *mppb.ProbeRequest) (*mppb.ProbeReply, error) {
			switch r.Peer {
			case 0:
				return &mppb.ProbeReply{Workload: "job-1", GradientBytes: 45e6, ImageSeconds: 0.02}, nil
			case c.blocked:
				if r.Worker == 1 && r.Peer == 2 { // the same machine
					return &mppb.ProbeReply{}, nil
				}
				return nil, errors.New("timed out")
			case 3:
				return &mppb.ProbeReply{BytesPerSecond: 12.5e6, RoundTripSeconds: 0.002}, nil
			}
			return &mppb.ProbeReply{BytesPerSecond: 125e6, RoundTripSeconds: 0.002}, nil
		}}
		got := ""
		for _, f := range check.examine() {
			got += fmt.Sprintf("%s %s: %s\n", f.Mark, f.Name, f.Found)
		}
		for _, want := range c.want {
			if !strings.Contains(got, want) {
				t.Errorf("%s: no %q in\n%s", name, want, got)
			}
		}
		if c.blocked == 3 && strings.Contains(got, "pay off") {
			t.Errorf("%s: a batch size without a bandwidth:\n%s", name, got)
		}
	}
}
