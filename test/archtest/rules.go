package archtest

// module is the module's name in import paths.
const module = "mp"

// rule lists what one package may import in addition to the standard library. A path that ends in
// /... includes all packages under it.
type rule struct {
	path     string   // relative to the module root; "" is main.go
	internal []string // packages of this module
	external []string // other modules
	reason   string   // printed when the rule is violated
}

// packageRules returns the allowed imports of every package. Any package may import the leaves in
// internal, so no row needs to list them.
func packageRules() []rule {
	const torch = "github.com/wangkuiyi/gotorch/..."
	return []rule{
		{"", []string{"cmd"}, nil, "main.go only calls cmd, so that all logic can be tested in process"},
		{"cmd", []string{"..."}, []string{"..."}, ""},
		{"cmd/cli", []string{"cmd/doctor/devicecheck", "internal/launch", "internal/checkpoint/...", "internal/metrics/mlflow", "worker", "worker/packs", "coordinator/membership", "coordinator/server", "data/...", "internal/glob", "internal/limits", "internal/outputs", "internal/plain", "internal/shell", "internal/table", "internal/job", "internal/localcluster", "internal/metrics", "model/hub", "ops/...", "internal/protocol/...", "python"},
			[]string{"github.com/dustin/go-humanize", "github.com/klauspost/cpuid/v2", "github.com/spf13/...", "golang.org/x/term"},
			"commands share cli, so it must not import any of them"},
		{"cmd/training", []string{"..."}, []string{"..."}, ""},
		{"cmd/evaluation", []string{"..."}, []string{"..."}, ""},
		{"cmd/datasets", []string{"..."}, []string{"..."}, ""},
		{"cmd/checkpoints", []string{"..."}, []string{"..."}, ""},
		{"cmd/cluster", []string{"..."}, []string{"..."}, ""},
		{"cmd/jobs", []string{"..."}, []string{"..."}, ""},
		{"cmd/drill", []string{"internal/launch", "internal/checkpoint", "cmd/cli", "coordinator/membership", "coordinator/server", "data/...", "internal/median", "internal/port", "internal/job", "internal/localcluster", "internal/metrics/...", "internal/protocol/...", "worker"},
			[]string{"github.com/spf13/cobra", "golang.org/x/sys/...", "google.golang.org/grpc/..."},
			"drills use a cluster as a user does, through its commands and its protocol"},
		{"cmd/bench", []string{"..."}, []string{"..."}, ""},
		{"cmd/verify", []string{"internal/checkpoint", "cmd/cli", "internal/table", "internal/job", "internal/localcluster", "internal/metrics", "internal/report"}, []string{"github.com/spf13/cobra"},
			"verification replays a run with mp train and compares the files"},
		{"cmd/doctor", []string{"internal/launch", "internal/checkpoint", "cmd/cli", "coordinator/...", "data/...", "cmd/doctor/devicecheck", "internal/memory", "internal/plain", "internal/job", "ops/...", "internal/protocol/...", "worker"},
			[]string{"github.com/spf13/cobra", "golang.org/x/sync/...", "golang.org/x/sys/..."}, "doctor only inspects the machine"},
		{"internal/admin/watch", []string{"coordinator/server", "internal/job", "internal/localcluster", "internal/metrics/...", "internal/protocol/..."}, []string{"google.golang.org/grpc/..."},
			"it receives events through the protocol and NATS, and the caller's sink displays them"},
		{"internal/admin/fetch", []string{"internal/checkpoint", "coordinator/...", "internal/metrics", "internal/protocol/..."}, nil,
			"a run is downloaded as files, without libtorch"},
		{"internal/admin/backup", []string{"internal/checkpoint", "coordinator", "coordinator/server", "internal/job", "internal/protocol/..."}, []string{"google.golang.org/grpc/..."},
			"a backup is received through the protocol and restored into directories, without libtorch"},
		{"internal/admin/prune", []string{"internal/checkpoint", "internal/job", "internal/localcluster", "internal/protocol/...", "worker/packs"}, []string{"google.golang.org/grpc/..."},
			"it selects and deletes jobs, runs and datasets, and prints nothing"},
		{"worker/service", []string{"coordinator/server", "internal/job", "internal/metrics/...", "internal/protocol/...", "worker"}, []string{"golang.org/x/sync/..."},
			"it runs and supervises the process around a worker, from a configuration that cmd has built"},
		{"internal/eval/export", []string{"internal/checkpoint", "data/input", "internal/eval", "internal/job", "model/...", "ops"}, nil,
			"it writes files; Python and the model hub are passed in by the command"},
		{"data/download", []string{"data", "data/archive", "data/layout"}, nil,
			"datasets are downloaded and extracted without decoding an image"},
		{"internal/eval/results", []string{"attack", "attack/measure", "internal/checkpoint", "data/...", "internal/eval", "internal/job", "internal/launch", "internal/metrics/...", "model", "ops", "internal/report", "internal/web"}, nil,
			"package web only reads files, so the evaluations that it shows are run here"},
		{"internal/eval/reporting", []string{"internal/checkpoint", "data", "internal/eval", "internal/eval/analysis", "internal/job", "internal/launch", "internal/report"}, nil,
			"package report only reads files, so the evaluations that it shows are run here"},
		{"internal/launch", []string{"internal/checkpoint", "coordinator/membership", "coordinator/server", "data/...", "internal/job", "internal/localcluster", "internal/metrics", "model/...", "ops", "internal/protocol/mppb", "worker/..."},
			[]string{"github.com/dustin/go-humanize/..."},
			"train, submit and --dry-run share it, so it contacts no coordinator and imports no command"},
		{"internal/launch/submit", []string{"internal/checkpoint", "coordinator/files", "coordinator/server", "data/pack", "internal/job", "internal/launch", "internal/metrics", "internal/protocol/..."}, nil,
			"it sends a finished plan, and must not resolve options or pack images itself"},
		{"internal/localcluster", []string{"internal/checkpoint", "coordinator/...", "internal/limits", "internal/shell", "internal/job", "internal/metrics", "internal/protocol/..."}, nil,
			"workers run in separate processes to isolate crashes, so it must not compute anything itself"},
		{"internal/job", []string{"data/input", "internal/arch", "internal/plain", "internal/fraction", "internal/table", "internal/textfile"}, []string{"github.com/dustin/go-humanize", "github.com/goccy/go-yaml/..."},
			"launchers and workers share the job specification, so it must not depend on either"},
		{"worker", []string{"internal/median", "internal/job", "model", "model/optim", "attack", "attack/remote", "attack/training", "internal/explain", "data/...", "allreduce/...", "internal/checkpoint", "internal/metrics", "internal/metrics/score", "internal/protocol/...", "ops/...", "worker/packs", "worker/train"},
			[]string{torch, "golang.org/x/sync/...", "google.golang.org/grpc/...", "google.golang.org/protobuf/..."},
			"a worker talks to the coordinator only through mppb, and does not depend on how it was started"},
		{"worker/train", []string{"attack", "attack/training", "allreduce", "internal/checkpoint", "data/...", "internal/explain", "internal/job", "internal/metrics", "internal/metrics/classification", "internal/metrics/score", "model/...", "ops/...", "worker/train/method"},
			[]string{torch, "golang.org/x/sync/..."}, "it trains one replica on one device, independently of other workers and the coordinator"},
		{"worker/train/method", []string{"allreduce", "attack", "internal/checkpoint", "internal/splitmix", "model", "model/optim", "ops"}, []string{torch},
			"a training method is a function of tensors, which knows nothing of jobs, datasets and workers"},
		{"worker/packs", []string{"data", "data/pack", "internal/protocol/client", "internal/protocol/mppb"}, []string{"golang.org/x/sync/...", "golang.org/x/sys/...", "google.golang.org/grpc/..."},
			"datasets are transferred before training starts, so it needs no training code"},
		{"attack/measure", []string{"attack", "data/input", "internal/fastpath", "internal/splitmix", "internal/job", "model", "ops"}, []string{torch},
			"it attacks one batch on any device, local or remote, so it must not depend on the cluster"},
		{"attack/remote", []string{"attack", "attack/measure", "internal/fastpath", "internal/job", "model/...", "internal/protocol/...", "ops"}, []string{"google.golang.org/grpc/..."},
			"remote attacks depend on neither the worker's training loop nor the coordinator's implementation"},
		{"model/network/networktest", []string{"internal/job", "model", "model/network", "ops"}, nil, "it only builds networks for tests"},
		{"model", []string{"internal/arch", "internal/splitmix", "ops/..."}, []string{torch},
			"a model is single-device code that does not depend on datasets, optimizers or workers"},
		{"model/modeltest", []string{"model", "ops/...", "test/shared", "internal/splitmix"}, []string{torch},
			"it only provides golden values of networks for the tests of models and optimizers"},
		{"internal/explain", []string{"internal/splitmix", "ops"}, []string{torch},
			"attribution methods access a network through a small interface: logits and layer activations"},
		{"attack", []string{"internal/fastpath", "internal/splitmix", "ops"}, []string{torch},
			"attacks access a network through one method, which maps images to logits"},
		{"model/hub", []string{"internal/checkpoint", "data/input", "internal/job", "model", "model/network"}, []string{"golang.org/x/sys/..."},
			"only commands fetch models: workers need no access to the hub"},
		{"model/network", []string{"internal/checkpoint", "data/input", "internal/arch", "internal/plain", "internal/job", "model", "ops"}, nil,
			"training, evaluation and workers share it, so it imports none of them"},
		{"internal/eval", []string{"internal/checkpoint", "data/...", "internal/eval/corruption", "internal/eval/smoothing", "internal/arch", "internal/fastpath", "internal/outputs", "internal/plain", "internal/table", "internal/atomicfile", "internal/job", "internal/metrics", "model/...", "ops/...", "internal/report/...", "attack/measure", "internal/metrics/classification", "internal/metrics/score"},
			[]string{torch, "golang.org/x/sync/..."},
			"the command passes in options and output streams, and logits are scored as in validation"},
		{"internal/eval/adversarial", []string{"attack", "internal/checkpoint", "data/...", "internal/eval", "internal/fastpath", "internal/table", "internal/job", "internal/metrics/classification", "model/...", "ops", "internal/report/...", "attack/measure", "attack/remote"}, nil,
			"attacks get networks and images from an eval.Session, and reach a cluster through attack/remote"},
		{"internal/eval/attribution", []string{"internal/checkpoint", "data/...", "internal/eval", "internal/explain", "internal/job", "model/...", "ops", "internal/report", "attack/measure"}, []string{torch},
			"explanations get networks and images from an eval.Session"},
		{"internal/eval/analysis", []string{"internal/checkpoint", "internal/eval", "internal/eval/attribution", "internal/explain", "internal/table", "internal/job", "internal/report", "internal/metrics/classification", "internal/metrics/score"}, nil,
			"it computes a report's figures from the other evaluations"},
		{"internal/eval/corruption", []string{"internal/splitmix", "ops/pixel"}, nil,
			"corruptions operate on pixels, and need neither libtorch nor a network"},
		{"internal/eval/smoothing", []string{"internal/splitmix", "ops"}, []string{torch, "gonum.org/v1/gonum/mathext"},
			"certification accesses a network through one method, which maps images to scores"},
		{"attack/training", []string{"attack", "ops"}, []string{torch},
			"adversarial training methods are functions of tensors; the worker distributes them"},
		{"attack/attacktest", []string{"attack", "ops"}, []string{torch},
			"the conformance suite depends only on the interface, so that it applies to every attack"},
		{"cmd/doctor/devicecheck", []string{"attack", "internal/explain", "internal/splitmix", "internal/job", "model", "ops/..."}, []string{torch},
			"it compares a device with the CPU on seeded inputs, and needs no datasets, files or workers"},
		{"internal/report/chart", []string{"internal/fonts"}, []string{"golang.org/x/image/..."},
			"it plots numbers; the caller defines their meaning and the page layout"},
		{"internal/report", []string{"internal/checkpoint", "internal/fonts", "internal/median", "internal/shell", "internal/table", "internal/job", "internal/metrics", "internal/metrics/classification", "internal/report/chart"}, []string{"codeberg.org/go-pdf/fpdf", "github.com/dustin/go-humanize", "github.com/goccy/go-yaml/...", "golang.org/x/image/..."},
			"a report only reads files, so that any machine can build one; the caller runs evaluations"},
		{"model/optim", []string{"ops/..."}, []string{torch}, "optimizers operate on flat buffers, not on models"},
		{"ops", []string{"ops/...", "internal/fastpath", "internal/cudalibs"}, []string{torch}, "ops is the lowest layer of tensor code, and depends only on C"},
		{"ops/nvml", nil, nil, "it queries the driver without libtorch, so that doctor works on machines that cannot train"},
		{"ops/stdio", nil, nil, "its code runs before the Go runtime"},
		{"ops/pixel", nil, []string{"golang.org/x/image/..."},
			"images are decoded and warped without libtorch, so that the data packages do not need it"},
		{"data", []string{"data/input", "internal/plain", "internal/splitmix"}, []string{"golang.org/x/sync/..."},
			"its subpackages share it, so it imports none of them"},
		{"data/archive", []string{"data"}, []string{"github.com/klauspost/compress/...", "github.com/ulikunitz/xz", "golang.org/x/sys/...", "golang.org/x/text/..."},
			"unpacking does not depend on how a dataset is laid out"},
		{"data/container", []string{"data", "data/archive", "internal/outputs"}, []string{"github.com/klauspost/compress/...", "github.com/parquet-go/parquet-go"},
			"a container lists its own labels and returns image files: it needs neither layouts nor decoders"},
		{"data/layout", []string{"data", "data/archive", "data/container", "data/input", "ops/pixel"}, []string{"github.com/goccy/go-yaml/...", "golang.org/x/..."},
			"finding images and labels does not depend on how they are stored for training"},
		{"data/augment", []string{"data", "data/input", "ops/pixel"}, nil,
			"a transform is a function of the seed and the sample, wherever the image is stored"},
		{"data/pack", []string{"data", "data/augment", "data/input", "data/layout", "ops/pixel"}, []string{"golang.org/x/sync/...", "golang.org/x/sys/..."},
			"packing must not need libtorch: it works on machines that cannot train"},
		{"data/loader", []string{"data", "data/augment", "data/input", "ops/pixel"}, []string{"golang.org/x/sys/..."},
			"a loader reads images through an interface and fills ordinary memory"},
		{"data/preview", []string{"data", "data/augment", "data/input", "data/pack", "ops/pixel"}, []string{"golang.org/x/image/..."},
			"a preview must not need libtorch"},
		{"data/synth", []string{"data"}, []string{"golang.org/x/sync/..."},
			"it writes ordinary image files, which are then read like any others"},
		{"data/datatest", []string{"data", "test/shared"}, nil, "the tests of data's subpackages import it, so it imports none of them"},
		{"data/input", nil, nil, "jobs, checkpoints and loaders share the input specification, so it imports none of them"},
		{"allreduce", nil, nil, "the all-reduce does not depend on what it sums"},
		{"allreduce/rpc", []string{"allreduce"}, []string{"google.golang.org/grpc/...", "golang.org/x/sys/..."},
			"a transport depends only on the interface that it implements, and encodes its own frames"},
		{"allreduce/inproc", []string{"allreduce"}, nil, "a transport depends only on the interface that it implements"},
		{"allreduce/allreducetest", []string{"allreduce"}, nil,
			"the conformance suite depends only on the interface, so that it applies to every transport"},
		{"internal/checkpoint", []string{"data/input", "internal/cudalibs"}, nil,
			"checkpoints must be readable without libtorch, and every writer of a run directory imports its file names from here"},
		{"internal/checkpoint/s3", nil, []string{"github.com/minio/minio-go/v7/...", "github.com/aws/aws-sdk-go-v2/...", "github.com/aws/smithy-go/logging", "golang.org/x/sync/...", "golang.org/x/sys/unix"},
			"a store maps keys to bytes; package checkpoint interprets them"},
		{"internal/checkpoint/storetest", []string{"internal/checkpoint"}, nil,
			"the conformance suite depends only on the interface, so that it applies to every store"},
		{"internal/metrics/score", []string{"internal/metrics"}, nil, "training and evaluation share it, so it imports neither"},
		{"internal/metrics/classification", nil, nil, "training, evaluation and the web page share it, so it needs neither them nor libtorch"},
		{"internal/metrics", []string{"internal/job", "internal/metrics/classification", "internal/plain", "internal/atomicfile", "internal/cudalibs"}, []string{"github.com/dustin/go-humanize", "github.com/schollz/progressbar/v3", "golang.org/x/term"},
			"it only records and displays events, and does not control a run"},
		{"internal/metrics/prometheus", []string{"internal/metrics"}, []string{"github.com/prometheus/client_golang/..."},
			"it derives its metrics from the events and status that callers pass in"},
		{"internal/metrics/tensorboard", []string{"internal/metrics"}, []string{"google.golang.org/protobuf/..."},
			"it writes TensorBoard files from events, without TensorFlow"},
		{"internal/metrics/mlflow", []string{"internal/metrics"}, nil, "it calls MLflow's REST API directly, without a client library"},
		{"internal/metrics/metricstest", []string{"internal/metrics"}, nil, "it depends only on events, so that it applies to every sink"},
		{"internal/metrics/nats", []string{"internal/plain", "internal/metrics"}, []string{"github.com/nats-io/..."},
			"it only transports events, and no other package depends on the NATS libraries"},
		{"internal/protocol/trust", nil, nil, "authentication uses only the standard library's cryptography, and does not depend on the messages"},
		{"docs", nil, nil, "it only embeds the documentation"},
		{"python", nil, nil, "it only embeds the Python modules"},
		{"scripts/progress", nil, []string{"github.com/schollz/progressbar/v3", "golang.org/x/term"},
			"make runs it before anything else is compiled"},
		{"deploy", nil, []string{"sigs.k8s.io/kustomize/...", "sigs.k8s.io/yaml"},
			"manifests depend only on flags and exit codes, so rendering them needs no other package of mp"},
		{"internal/protocol/mppb", nil, []string{"google.golang.org/grpc/...", "google.golang.org/protobuf/..."},
			"coordinators, workers and clients share the messages, so they import none of them"},
		{"internal/protocol/client", []string{"internal/plain", "internal/atomicfile", "internal/job", "internal/protocol/localuser", "internal/protocol/mppb", "internal/protocol/trust"}, []string{"google.golang.org/grpc/...", "google.golang.org/protobuf/..."},
			"workers, coordinators and commands share the client, so it imports none of them"},
		{"internal/protocol/localuser", nil, nil, "it only queries the operating system for the user"},
		{"internal/protocol/health", []string{"internal/job", "internal/protocol/client", "internal/protocol/trust"}, nil,
			"all processes share the health endpoints, so it imports none of them"},
		{"coordinator/files", []string{"internal/checkpoint"}, nil, "it stores files atomically and durably, regardless of their content and sender"},
		{"coordinator/server", []string{"internal/checkpoint/...", "coordinator/...", "internal/shell", "internal/atomicfile", "internal/job", "internal/metrics/...", "internal/protocol/...", "internal/web"}, nil,
			"it runs one coordinator process from a Config, and needs no libtorch"},
		{"coordinator/server/servertest", []string{"coordinator", "coordinator/server"}, nil, "it configures a coordinator and nothing else"},
		{"coordinator", []string{"internal/checkpoint", "coordinator/files", "coordinator/membership", "internal/plain", "internal/metrics", "internal/protocol/...", "internal/cudalibs"},
			[]string{"github.com/hashicorp/...", "go.etcd.io/bbolt/...", "google.golang.org/grpc/...", "google.golang.org/protobuf/...", "golang.org/x/sync/..."},
			"a coordinator talks to workers only through mppb, and needs no libtorch"},
		{"internal/web", []string{"internal/checkpoint", "internal/shell", "internal/table", "internal/metrics", "internal/metrics/classification", "internal/protocol/localuser"}, nil,
			"the web page reads files and an interface; it has no direct access to a cluster, and loads nothing from other hosts"},
		{"coordinator/membership", []string{"internal/median", "internal/splitmix", "internal/cudalibs"}, nil,
			"membership and scheduling are decided without I/O, so that every decision can be replayed"},
		{"coordinator/membership/sim", []string{"coordinator/membership", "internal/splitmix"}, nil,
			"the simulation has its own clock, network and workers, so a seed gives the same events on any machine"},
		{badInputPackage, nil, nil, "every package marks its errors with it, so it imports none of them"},
		{"internal/exitcode", nil, nil, "commands and supervisors share it, so it imports neither"},
		{"internal/process", nil, nil, "it supervises any program, so it knows nothing of jobs and clusters"},
		{"internal/shell", nil, nil, "it only quotes shell arguments"},
		{globPackage, nil, nil, "every package may list files with it, so it imports none of them"},
		{"internal/fonts", nil, []string{"github.com/go-text/typesetting/...", "golang.org/x/image/...", "golang.org/x/text/unicode/norm"},
			"it only renders text, for any package that draws images"},
		{"internal/memory", nil, nil, "it only queries the machine's memory"},
		{"internal/cudalibs", nil, nil, "devices, records and the coordinator share it, so it imports none of them"},
		{"internal/arch", nil, nil, "jobs parse the names of networks without libtorch"},
		{"internal/legacytext", nil, nil, "it holds frozen text of released versions, which no other package may change"},
		{"internal/outputs", []string{"internal/atomicfile", "internal/bounded"}, nil, "commands write its lists and datasets read them, so it imports neither"},
		{"internal/median", nil, nil, "it only computes medians"},
		{"internal/limits", nil, nil, "it only queries the process's resource limits"},
		{"internal/plain", nil, nil, "every package may format and escape text with it, so it imports none of them"},
		{"internal/bounded", nil, []string{"github.com/goccy/go-yaml/..."}, "limits are checked before any format is parsed"},
		{"internal/pickle", nil, nil, "checkpoints and datasets share it, so it imports neither"},
		{"internal/port", nil, nil, "it only reserves ports"},
		{"internal/fastpath", nil, []string{"golang.org/x/sys/..."}, "the supervisor uses it, so it must not need libtorch"},
		{"internal/fraction", nil, nil, "it only parses fractions"},
		{"internal/textfile", nil, []string{"golang.org/x/text/..."}, "it only decodes text files; callers parse their content"},
		{"internal/table", []string{"internal/plain"}, nil, "it only aligns text"},
		{"internal/splitmix", nil, nil, "stored runs depend on its exact output, so it must have no dependencies"},
		{"internal/atomicfile", nil, []string{"golang.org/x/sys/..."}, "it replaces files regardless of their content"},
		{"internal/transfer", []string{"internal/atomicfile"}, []string{"golang.org/x/sys/..."},
			"it receives files regardless of their content and transport"},
		{"test/testcluster", []string{"..."}, []string{"..."}, ""},
		{"test/cmdtest", []string{"..."}, []string{"..."}, ""},
		{"test/testutil", []string{"internal/port", "internal/metrics"}, nil, "the tests of most packages import it, so it imports almost nothing"},
		{"test/testjob", []string{"data/...", "internal/job", "ops/pixel"}, nil, "the tests of workers import it, so it imports no worker"},
		{"test/archtest", nil, nil, "it only parses source files"},
		{"test/sequences", nil, nil, "it has only tests"},
		{"test/layouts", nil, nil, "it has only tests"},
		{"test/browser", nil, []string{"github.com/chromedp/..."}, "it drives any web page, so it depends on none"},
		{"test/shared", nil, nil, "it only locates test data"},
		{"test/pretendgpu", nil, nil, "it simulates GPUs for any program, so it depends on none"},
		{"test/processors", nil, nil, "it reruns the tests of any package, so it depends on none"},
	}
}

// folders is the order of the layers, lowest first. A package belongs to the longest entry that contains it, and may import
// only that layer and those before it.
func folders() []string {
	return []string{"internal", "docs", "python", "deploy", "scripts", "allreduce", "ops", "data", "internal/job", "internal/checkpoint", "internal/metrics", "internal/protocol",
		"model", "attack", "internal/explain", "internal/web", "internal/report", "coordinator", "internal/localcluster", "worker", "internal/launch", "internal/admin", "internal/eval", "cmd", "test", ""}
}

const whyFolders = "a package must not import a later folder of folders(): move the shared code down, or pass it in"

// cgoPackages returns the packages that may import "C".
func cgoPackages() []string { return []string{"ops", "ops/nvml", "ops/pixel", "ops/stdio"} }

const whyC = `only ops, ops/nvml, ops/pixel and ops/stdio import "C": every C call there returns an error, and nothing else can crash the process`

// cliPackages returns the packages that may read the command line, the environment and signals.
func cliPackages() []string {
	return append(commandPackages(), "cmd", "cmd/cli", commandHarness, "scripts/progress")
}

// commandPackages returns the packages that implement commands.
func commandPackages() []string {
	return []string{"cmd/training", "cmd/evaluation", "cmd/datasets", "cmd/checkpoints", "cmd/cluster", "cmd/jobs", "cmd/bench", "cmd/drill", "cmd/doctor", "cmd/verify"}
}

// mayImportCommands reports whether pkg may import a package of commandPackages. `mp bench control`
// reuses the drills' cluster of processes.
func mayImportCommands(pkg, commands string) bool {
	return pkg == "cmd" || pkg == "cmd/bench" && commands == "cmd/drill"
}

const whyCommands = "only cmd imports the packages of commands: move shared flags to cmd/cli, and shared logic out of cmd"

const whyCLIOnly = "only cmd reads the command line, environment and signals: other packages take a Config, so that tests and clusters can start them"

// cliOnlyImports returns the packages that only cliPackages may import.
func cliOnlyImports() []string {
	return []string{"flag", "os/signal", "github.com/spf13/cobra", "github.com/spf13/pflag"}
}

// cliOnlyOSNames returns the identifiers of package os that only cliPackages may use. main.go may
// also use Args.
func cliOnlyOSNames() []string {
	return []string{"Args", "Getenv", "LookupEnv", "Environ", "ExpandEnv", "Setenv", "Unsetenv"}
}

// testOnlyPackages returns the packages that only tests may import. They may read the environment.
func testOnlyPackages() []string {
	return []string{"test/cmdtest", "test/testcluster", "test/testutil", "test/testjob", "coordinator/server/servertest",
		"test/pretendgpu", "test/processors", "test/shared", "test/browser", "test/archtest", "allreduce/allreducetest", "internal/checkpoint/storetest",
		"internal/metrics/metricstest", "model/modeltest", "model/network/networktest", "attack/attacktest", "data/datatest"}
}

// pureCode maps the files and packages that must be free of side effects to the imports that they
// must not use.
func pureCode() map[string][]string {
	sideEffects := []string{"os", "os/exec", "net", "net/http", "syscall", "time", "crypto/rand"}
	return map[string][]string{
		"model/optim/schedule.go": sideEffects,
		"data":                    sideEffects,
		"data/augment":            sideEffects,
		"coordinator/membership":  {"os", "os/exec", "net", "net/http", "syscall", "io/ioutil", "path/filepath", "crypto/rand", "math/rand", "math/rand/v2", "log", "log/slog", "sync"},
		"internal/job":            {"os", "os/exec", "net", "net/http", "syscall", "io/ioutil", "path/filepath"},
	}
}

const whyPure = "it is pure: its results must be the same on every worker and after a resume, so it must not use the clock, disk or network"

// globPackage lists files by pattern.
const globPackage = "internal/glob"

const whyGlob = "it treats brackets and asterisks in a user's path as a pattern and hides I/O errors: use glob.In of " + globPackage

// renameAllowlist returns the files that may call os.Rename: atomicfile, and those that move
// existing entries or handle a failed directory fsync themselves.
func renameAllowlist() []string {
	return []string{"internal/atomicfile/atomicfile.go", "internal/checkpoint/rundir.go", "internal/checkpoint/write.go", "coordinator/files/store.go", "coordinator/recover.go",
		"data/archive/unpack.go", "data/synth/synth.go", "internal/localcluster/rundir_tracker.go", "internal/process/process.go", "internal/localcluster/trainer.go"}
}

const whyRename = "a rename without fsync can be lost in a crash: use internal/atomicfile"

const whyInit = "no init() functions: code that runs before main cannot be configured, tested or skipped; use a plain table"

// seededRandNames returns the identifiers of math/rand and math/rand/v2 that do not use the global
// generator.
func seededRandNames() []string {
	return []string{"New", "NewPCG", "NewChaCha8", "NewSource", "NewZipf", "Rand", "PCG", "ChaCha8", "Source", "Source64", "Zipf"}
}

const whySeeded = "all randomness comes from the run's seed: the global generator differs between runs and workers"

// commandHarness is the package that runs commands in tests. It may use flags and Glob. It may also
// keep package state, because it cannot import cmd and gets its entry points from TestMain.
const commandHarness = "test/cmdtest"

const whyState = "no mutable package state: runs in one process must be independent; put it in a struct"
