package worker

import (
	"testing"

	"mp/internal/graphtext"
	"mp/test/testjob"
)

// graphText is the output of mp_trainer.export for a small model with every stochastic layer.
const graphText = `{"version":3,"name":"Net","torch":"2.11.0","classes":10,"side":128,"any_side":true,"layers":{"stem":"%12"},"kept":{},"constants":[],"result":"%20","values":[
["parameter","conv.weight",[8,3,3,3]],["parameter","norm.weight",[8]],["parameter","norm.bias",[8]],["buffer","norm.running_mean",[8]],["buffer","norm.running_var",[8]],
["parameter","branch.weight",[8,8,1,1]],["parameter","branch.bias",[8]],["parameter","head.weight",[10,8]],["parameter","head.bias",[10]],["input"],
["conv2d","%9","%0",null,[2,2],[1,1]],["batch_norm","%10","%1","%2","%3","%4",0.01,0.001],["relu","%11"],["conv2d","%12","%5","%6"],["drop_path","%13",0.2],
["add.Tensor","%12","%14"],["mean.dim","%15",[2,3],false],["dropout","%16",0.3],["random","%17","normal",true],["add.Tensor","%17","%18"],["linear","%19","%7","%8"]]}`

func TestExportedModelIsIndependentOfWorkerCount(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	s := testjob.Short(t, "net.safetensors", 4)
	s.Graph = graphtext.Pack(graphText)
	w := standaloneResult(t, s, p)
	c := newTestCluster(t, s, p)
	for range 3 {
		c.add(nil)
	}
	c.join()
	c.checkResult(w)
}
