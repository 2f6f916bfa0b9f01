package testcluster

import (
	"testing"

	"mp/run/job"
	"mp/test/testenv"
)

// Trains every model on one to four workers, which covers dropout, drop-path, batch norm, clipping
// and both optimizers. It takes minutes; `make drills` runs it.
func TestEveryNetworkByAnyNumberOfWorkers(t *testing.T) {
	testenv.Long(t)
	for _, model := range job.ModelNames() {
		t.Run(model, func(t *testing.T) { checkWorkerCounts(t, model, 2, 3, 4) })
	}
}

// Runs each fault test with each kind of model.
func TestFaultsWithEveryNetwork(t *testing.T) {
	testenv.Long(t)
	for _, model := range []string{job.ModelSceneNet, job.ModelSimpleNet, job.ModelSimpleViT} {
		for _, c := range []struct {
			name string
			run  func(*testing.T, string)
		}{{"workers come and go", checkWorkerChurn}, {"the leader dies", checkLeaderCrash}, {"everything is started again", checkFullRestart}} {
			t.Run(model+", "+c.name, func(t *testing.T) { c.run(t, model) })
		}
	}
}
