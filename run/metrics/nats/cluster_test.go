package nats

import (
	"sync"
	"testing"

	"mp/run/metrics"
	"mp/test/testutil"
)

// Two clusters share a server and use the same job, worker and recorder names. Each records and
// follows only its own events, and those without a cluster header.
func TestClustersShareAServer(t *testing.T) {
	t.Parallel()
	server, _ := startServer(t, DefaultServerConfig(t.TempDir()))
	const each = 300
	old := newSink(t, testSinkConfig(server.URL(), "job-1", "9"))
	old.Emit(stepEvent(0))
	testutil.WaitUntil(t, "the untagged event is sent", func() bool { return old.numPending() == 0 })
	recorded, followed := map[string]*memorySink{}, map[string]*memorySink{}
	var sinks []*Sink
	var ready sync.Mutex // nothing is recorded until the cluster ID is known
	ready.Lock()
	for i, cluster := range []string{"one", "other"} {
		recorded[cluster], followed[cluster] = &memorySink{}, &memorySink{}
		c := DefaultRecorderConfig(server.URL(), "mp-coordinator-1")
		c.Cluster = func() string {
			if !ready.TryLock() {
				return ""
			}
			defer ready.Unlock()
			return cluster
		}
		startRecorder(t, c, func(string) (metrics.Sink, error) { return recorded[cluster], nil })
		s := newSink(t, testSinkConfig(WithCluster(server.URL(), cluster), "job-1", "1"))
		for n := range each {
			s.Emit(stepEvent(1 + 1000*i + n))
		}
		sinks = append(sinks, s)
		f, err := NewFollower(FollowConfig{URL: WithCluster(server.URL(), cluster), Job: "job-1", Kinds: []metrics.Kind{metrics.KindStep}})
		if err != nil {
			t.Fatal(err)
		}
		go f.Run(t.Context(), followed[cluster].Emit, func() {})
	}
	ready.Unlock()
	for what, got := range map[string]map[string]*memorySink{"recorded": recorded, "followed": followed} {
		for i, cluster := range []string{"one", "other"} {
			m := got[cluster]
			testutil.WaitUntil(t, what+" by "+cluster, func() bool { return m.len() >= each+1 })
			all := stepUpdates(m.all())
			if all[0] != 0 {
				t.Errorf("%s by %s: starts with %d, want the untagged event", what, cluster, all[0])
			}
			checkSequence(t, all[1:], 1+1000*i, 1000*i+each)
		}
	}
	deliverProgress(t, sinks[1], followed["other"])
	if n := followed["one"].len(); n != each+1 {
		t.Errorf("cluster one has %d events, want %d without the other's progress", n, each+1)
	}
}
