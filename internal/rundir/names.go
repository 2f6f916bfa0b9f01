package rundir

// File and directory names in a run directory.
const (
	RunFile            = "run.json"      // the directory's format version and the job that it belongs to
	JobFile            = "job.yaml"      // the run's specification
	MetricsFile        = "metrics.jsonl" // steps, epochs and validations
	EventsFile         = "events.jsonl"  // all other events
	VerifyFile         = "verify.json"   // the result of mp verify
	CheckpointsFolder  = "checkpoints"
	InputsFolder       = "inputs"  // initial weights or a checkpoint to resume from, and the teacher
	ResultsFolder      = "results" // the store of package result
	AttacksFolder      = "attacks" // its place in b4f0a12
	SampleImagesFolder = "pictures"
	TensorBoardFolder  = "tb"
	ReportFolder       = "report" // the inputs and output of `mp report`

	// In CheckpointsFolder: two pointers, and the file that completes each checkpoint.
	LatestFile   = "latest"
	BestFile     = "best"
	ManifestFile = "manifest.json"

	// CSV files in ReportFolder.
	EpochsFile      = "epochs.csv"
	ConfusionFile   = "confusion.csv"
	PredictionsFile = "predictions.csv"

	// Only `mp train` creates these. `mp coordinator` keeps RaftFolder and NATSFolder in its
	// --data-dir.
	ClusterFolder = "cluster"         // the embedded coordinator's state
	RaftFolder    = "raft"            // in ClusterFolder
	NATSFolder    = "nats"            // in ClusterFolder
	DamagedFolder = "cluster.damaged" // corrupt state that was moved out of ClusterFolder
	WorkersFolder = "workers"         // a log and a folder of temporary files for each worker
)

// LogParts is the folder of the log fragments that a client merges into a run's logs. Released
// versions stored one for each coordinator there.
const LogParts = "told"

// LogFiles returns the names of a run's two log files.
func LogFiles() []string { return []string{EventsFile, MetricsFile} }

// Patterns for owned.Match, of files that are also deleted while their run remains.
const (
	CheckpointPattern     = `(update|best)-\d+(-\d+|-unvalidated|-series\d+)*` // a directory in CheckpointsFolder
	CheckpointFilePattern = `(manifest\.json|(model|optimizer|ema)\.safetensors)` + PartPattern
	LogPartPattern        = `.+/(events|metrics)\.jsonl` + PartPattern // in LogParts
	ReportImagePattern    = `(pair|look)-\d+(-.+)?\.jpg`

	PartPattern = `(\.part(\.pieces)?)?` // the suffix of an unfinished download, if any
)

// ReplayedPacksFile, in a scratch run of mp verify, has the hashes of the packs that the verified run used.
const ReplayedPacksFile = "replayed-packs.txt"
