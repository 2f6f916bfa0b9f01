package ops

import (
	"testing"

	"mp/test/processors"
)

// What chooses its way by the processor is held to its twin on each of them.
func TestOnOlderProcessors(t *testing.T) {
	processors.Run(t, "InBFloat16|RepeatsItsBits|IsItsStepsBitForBit|PlainOnesBits|KernelsBits|SeeWhatIsNoNumber|TwinBitForBit|FollowsTheKernel|LayersMeanTheSame|OperationsMeanWhatTheySay")
}
