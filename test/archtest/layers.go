package archtest

// module is the module's name in import paths.
const module = "mp"

// layers lists the top-level folders, lowest first. A package may import only its own folder and
// those before it. The first has the leaves, and the last main.go.
func layers() []string {
	return []string{
		"internal", "docs", "python", "deploy",
		"allreduce", "ops", "data", "run", "model", "protocol", "attack", "coordinator", "worker", "app",
		"scripts", "cmd", "test", "",
	}
}

const whyLayers = "a package must not import a later folder of layers(): move the shared code down, or pass it in"

// prohibition forbids imports that the layers would allow. It never concerns the standard library.
//
// A set is a list of patterns, separated by spaces: a path, a path with "/..." for everything under
// it, "..." for all, "leaves" for the first layer, or "main". A leading "-" makes an exception.
type prohibition struct {
	packages, imports string // sets
	reason            string
}

func prohibitions() []prohibition {
	const (
		gotorch  = "github.com/wangkuiyi/gotorch/..."
		libtorch = "ops model/... attack/... worker worker/train/... app/launch app/eval " + gotorch
		cluster  = "coordinator/... protocol/... google.golang.org/grpc/..."
		allBut   = "... -leaves "
	)
	return []prohibition{
		{"main", "... -cmd", "main.go only calls cmd, so that all logic can be tested in process"},
		{"cmd/... -cmd test/...", "cmd/... -cmd/cli", "only cmd imports the packages of commands: move shared flags to cmd/cli, and shared logic out of cmd"},
		{badInputPackage, "...", "every package marks its errors with it, so it imports none of them"},
		{"internal/splitmix", "...", "stored runs depend on its exact output, so it must have no dependencies"},
		{"deploy", allBut + "-sigs.k8s.io/...", "manifests depend only on flags and exit codes, so rendering them needs no other package of mp"},

		{"data/... -data/layout/propose -data/layout/layouttest", "data/layout/propose", "a proposal is a guess, so no reader of datasets may act on it"},

		// Libraries with one owner.
		{"... -coordinator", "github.com/hashicorp/... go.etcd.io/...", "only coordinator knows how its state is replicated"},
		{"... -run/metrics/nats", "github.com/nats-io/...", "only run/metrics/nats knows how events are transported"},
		{"... -run/checkpoint/s3", "github.com/minio/... github.com/aws/...", "other packages reach S3 through a checkpoint store"},

		// Code that runs without libtorch.
		{"data/...", libtorch, "packing must not need libtorch: it works on machines that cannot train"},
		{"ops/... -ops", libtorch, "images are decoded, and the driver is queried, without libtorch"},
		{"run/checkpoint", allBut + "-data/input", "checkpoints must be readable without libtorch, or any other library"},
		{"leaves run/... protocol/...", libtorch, "it only reads and writes files and messages; the caller computes"},
		{"coordinator/...", libtorch, "a coordinator talks to workers only through mppb, and needs no libtorch"},
		{"app/localcluster app/admin/... worker/packs", libtorch, "only worker processes compute, which isolates crashes"},

		// Tensor code.
		{"allreduce", allBut + "-golang.org/x/sync/errgroup", "the all-reduce does not depend on what it sums, nor on a transport"},
		{"model model/optim", allBut + "-ops/... -" + gotorch, "a model is single-device code that does not depend on datasets, optimizers or workers"},
		{"attack attack/training model/explain app/eval/smoothing", allBut + "-attack -ops -gonum.org/... -" + gotorch,
			"it accesses a network through a small interface"},
		{"attack/measure", cluster, "it attacks one batch on any device, local or remote, so it must not depend on the cluster"},
		{"attack/remote", "worker/... coordinator/...", "remote attacks depend on neither the worker's training loop nor the coordinator's implementation"},
		{"worker/train/...", "attack/remote worker " + cluster, "it trains one replica on one device, independently of other workers and the coordinator"},
		{"attack/method", "run/job data/...", "a training method is a function of tensors, which knows nothing of jobs and datasets"},

		// The cluster.
		{"worker/... -worker/service", "coordinator/...", "a worker talks to the coordinator only through mppb"},
		{"worker/...", "model/hub", "only commands fetch models: workers need no access to the hub"},
		{"coordinator/membership/...", allBut + "-coordinator/membership", "membership and scheduling are decided without I/O, so that every decision can be replayed"},
		{"protocol/mppb", allBut + "-google.golang.org/...", "coordinators, workers and clients share the messages, so they import none of them"},
		{"protocol/trust", allBut, "authentication uses only the standard library's cryptography, and does not depend on the messages"},
		{"app/launch", "protocol/client", "train, submit and --dry-run share it, so it contacts no coordinator"},

		// Presentation.
		{"run/web run/report/...", cluster, "it reads files and an interface, and has no direct access to a cluster"},
		{"run/... -run/web -run/report/... model/... protocol/... attack/...", "run/web run/report/...", "storing and computing must not depend on how a run is displayed"},
		{"app/eval/... app/verify worker/... coordinator/...", "run/report", "results are stored through run/result; only reports need the renderer"},
	}
}
