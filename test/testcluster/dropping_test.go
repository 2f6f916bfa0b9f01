package testcluster

import (
	"testing"

	"mp/internal/graphtext"
	"mp/run/job"
)

// residualGraph is fc(x + b(a(x))) of the mean colour x.
const residualGraph = `{"version":3,"name":"Residual","classes":2,"side":32,"any_side":true,"result":"%8","values":[["input"],
	["parameter","a.weight",[3,3]],["parameter","b.weight",[3,3]],["parameter","fc.weight",[2,3]],["mean.dim","%0",[2,3],false],
	["linear","%4","%1"],["linear","%5","%2"],["add.Tensor","%4","%6"],["linear","%7","%3"]]}`

func TestDropLastAndDropPathSurviveACrash(t *testing.T) {
	t.Parallel()
	s := Spec(t, job.ModelSimpleNet, 3)
	s.Graph = graphtext.Pack(residualGraph)
	s.Model, s.DropLast = "residual.safetensors", true
	alone := New(t, Config{})
	alone.StartWorker("1")
	withoutDropPath := alone.Finish(alone.Submit(s))
	s.DropPath = 0.5
	want := alone.Finish(alone.Submit(s))
	if want.Sha256 == withoutDropPath.Sha256 {
		t.Error("drop path did not change the weights")
	}

	k := New(t, Config{})
	_, two := k.startTwoWorkers()
	k.AtUpdate(4, two.Crash)
	id := k.Submit(s)
	CheckBitIdentical(t, "two workers and a crash", k.Finish(id), want) // Finish also verifies the ledger.
	detail := k.Show(id)
	if detail.Job.Updates != 9 {
		t.Errorf("got %d updates, want 3 in each epoch", detail.Job.Updates)
	}
	if got := detail.Ledger[2].Images; got != 36 {
		t.Errorf("got %d images in an epoch, want 36 of 44", got)
	}
}
