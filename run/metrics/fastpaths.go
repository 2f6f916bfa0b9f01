package metrics

// Topics of the messages about a GPU worker's optimizations.
const (
	TopicFallback  = "fallback"  // the worker has given one up
	TopicEager     = "graph"     // steps are not captured as a CUDA graph
	TopicReplay    = "replay"    // a new CUDA graph has computed a step
	TopicAllReduce = "allreduce" // the transport of the sum has changed
)

// Values of Message.NCCL.
const (
	NCCLActive = "active"
	NCCLFailed = "failed" // after the communicators of all workers had started
)
