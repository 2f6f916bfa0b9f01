package worker

import (
	"fmt"
	"slices"

	"mp/allreduce"
	"mp/internal/fastpath"
	"mp/internal/machineid"
	"mp/ops"
	"mp/protocol/mppb"
	"mp/run/metrics"
)

// Values of AllReduce.Mode. All give bit-identical results.
const (
	AllReduceAuto = "auto" // NCCL within machines, and gRPC rings between them
	AllReduceRing = "ring"
	AllReduceNCCL = "nccl" // NCCL between machines too
)

// AllReduce selects the transport for gradients. The zero value selects the ring.
type AllReduce struct {
	Mode string
	// Remote allows NCCL to use the network. The process's environment must include
	// ops.NCCLEnvironment(!Remote).
	Remote bool
	// Await makes a step wait until NCCL has started or failed, instead of using the ring meanwhile. All members must agree on it.
	Await bool
}

// transportSupport describes the transports that a GPU worker supports. CPU workers send none.
type transportSupport struct {
	NoNCCL string `json:"no_nccl,omitempty"` // why it cannot use NCCL; empty if it can
	Remote bool   `json:"remote,omitempty"`
}

// wantsNCCL reports whether this worker has a GPU and its --allreduce allows NCCL.
func (e *engine) wantsNCCL() bool {
	isAllowed := e.allReduce.Mode == AllReduceAuto || e.allReduce.Mode == AllReduceNCCL
	return !e.device.IsCPU() && isAllowed
}

// supportedTransports returns what this worker tells the other members about its NCCL support, or
// nil on a CPU.
func (e *engine) supportedTransports() *transportSupport {
	if e.device.IsCPU() {
		return nil
	}
	support := &transportSupport{NoNCCL: e.device.FastPaths().Reason(fastpath.NCCL), Remote: e.allReduce.Remote}
	if !e.wantsNCCL() {
		support.NoNCCL = "it runs with --allreduce ring"
	} else if _, err := ops.LoadNCCL(); err != nil {
		support.NoNCCL = err.Error()
	}
	return support
}

// planNCCL returns the sets of ranks that each share an NCCL communicator: all members, those of each
// machine, or none. Unless it is all members, reason explains why. The result is the same on all members.
func planNCCL(members []*mppb.Member, states []memberState) (domains [][]int, reason string) {
	var all []int
	var names []string
	for rank, s := range states {
		if s.Transport == nil {
			return nil, members[rank].Name + " runs on a CPU"
		}
		if s.Transport.NoNCCL != "" {
			return nil, fmt.Sprintf("%s cannot use NCCL: %s", members[rank].Name, s.Transport.NoNCCL)
		}
		all = append(all, rank)
		names = append(names, members[rank].Machine)
	}
	machines := allreduce.RanksByMachine(names)
	confined := slices.IndexFunc(states, func(s memberState) bool { return !s.Transport.Remote })
	if len(machines) == 1 || confined < 0 {
		return [][]int{all}, ""
	}
	reason = fmt.Sprintf("NCCL is not encrypted, so between machines every worker needs --allreduce nccl and a --listen address other than loopback, which %s lacks",
		members[confined].Name)
	if len(machines) == len(members) {
		return nil, reason
	}
	return machines, reason
}

// describeSplitNode returns a warning if all members could use NCCL, but two on one node are in separate pods. Otherwise it returns "".
func describeSplitNode(members []*mppb.Member, states []memberState) string {
	if slices.ContainsFunc(states, func(s memberState) bool { return s.Transport == nil || s.Transport.NoNCCL != "" }) {
		return ""
	}
	byNode := map[string]*mppb.Member{}
	for _, m := range members {
		node := machineid.Node(m.Machine)
		if other := byNode[node]; other != nil && other.Machine != m.Machine {
			return fmt.Sprintf("%s and %s share a node, but are in separate pods or containers, so they cannot use NCCL with each other; "+
				"put the node's GPUs in one, with --gpus-per-pod of `mp deploy render`", other.Name, m.Name)
		}
		byNode[node] = m
	}
	return ""
}

// chooseTransport starts NCCL in the background if all members can use it. Until it is ready, steps use the ring.
func (v *viewRun) chooseTransport() {
	if len(v.memberStates) == 1 || !v.wantsNCCL() {
		return
	}
	domains, reason := planNCCL(v.view.Members, v.memberStates)
	warns := v.allReduce.Mode == AllReduceNCCL
	if split := describeSplitNode(v.view.Members, v.memberStates); split != "" {
		reason = split + "; " + reason
		warns = true
	}
	if domains == nil {
		v.reportRingFallback(reason, warns)
		return
	}
	v.nccl = startNCCL(v, domains)
	if warns && len(domains) > 1 {
		v.reportTransport("NCCL is used only within machines: "+reason, true)
	}
	if len(domains) == 1 && v.replica.State.CanShareUpdate() {
		v.muon.share = assignMuonShare(v.view.Members, v.memberStates, v.rank)
	}
}

// gpuBuckets is the number of buckets when GPUs use the ring. Each costs two host synchronizations,
// and the last overlaps no computation.
const gpuBuckets = 8

// ringBucketSize returns the number of elements in a bucket, which must be the same on all members.
// It is the configured size unless all have GPUs.
func (v *viewRun) ringBucketSize() int {
	for _, m := range v.memberStates {
		if m.Transport == nil {
			return v.bucketSize
		}
	}
	return GPUBucketSize(v.buffers().Layout.Length)
}

// GPUBucketSize returns the allreduce.Terms.Bucket with which GPUs sum vectors of the given length over the ring.
func GPUBucketSize(length int) int {
	return max(1<<18, (length/gpuBuckets/allreduce.Block+1)*allreduce.Block)
}

func (v *viewRun) reportRingFallback(reason string, warning bool) {
	v.reportTransport("gradients are summed over the gRPC ring: "+reason, warning)
}

// reportTransport logs a change of transport. It does not repeat the message in later views.
func (v *viewRun) reportTransport(text string, warning bool) {
	if text == v.transportReported {
		return
	}
	v.transportReported = text
	v.log.Info(text, "view", v.view.Number)
	if v.isWriter {
		v.emitMessage(metrics.Message{Topic: metrics.TopicAllReduce, Text: text, Warning: warning, NCCL: v.nccl.describeState()})
	}
}

// describeState returns the value of metrics.Message.NCCL. n may be nil.
func (n *ncclGroup) describeState() string {
	if n.isActive() {
		return metrics.NCCLActive
	}
	if n != nil && n.phase == ncclClosed && n.hasStarted {
		return metrics.NCCLFailed
	}
	return ""
}
