package cli

// AllReduceHelp is the usage text of --allreduce.
const AllReduceHelp = "how GPUs sum their gradients, with the same weights either way: ring (gRPC), nccl (unencrypted, also between machines), " +
	"or auto: NCCL within machines and gRPC between them; the ring takes over if NCCL fails"

// GraphsHelp is the usage text of --cuda-graphs.
const GraphsHelp = "capture training steps as CUDA graphs; does not affect the weights"
