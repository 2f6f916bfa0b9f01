package cluster

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/app/launch"
	"mp/deploy"
	"mp/run/job"
)

const oneGPUPerPodWarning = "warning: each pod gets one GPU, so the GPUs of a node cannot use NCCL and sum gradients over the slower gRPC ring; " +
	"set --gpus-per-pod to the number of GPUs in a node, even if that is 1"

// renderOptions holds the flags of the subcommands of `mp deploy` that render manifests. Each has a part of them.
type renderOptions struct {
	command          string // the subcommand's name
	config           deploy.Config
	gpus, workers    int
	components       string
	jobFile          string
	job              launch.PodJob // read from jobFile
	patchFiles       []string
	runtimeClass     string
	kubeContext      string
	installationFile string
	out              string
	flags            *pflag.FlagSet
}

func newRenderOptions(c *cobra.Command) *renderOptions {
	c.Flags().SortFlags = false
	return &renderOptions{command: c.Name(), config: deploy.DefaultConfig(deploy.GPU), flags: c.Flags()}
}

func (o *renderOptions) addWorkerFlags() {
	f := o.flags
	f.IntVar(&o.gpus, "gpus", 0, "number of workers, with one GPU each")
	f.IntVar(&o.workers, "workers", 0, "number of CPU workers, all on one machine")
}

// addClusterFlags adds the settings that all jobs share.
func (o *renderOptions) addClusterFlags(overlayDefault string) {
	f := o.flags
	f.StringVar(&o.config.Image, "image", "", "container image as NAME[:TAG][@DIGEST] (required); build it from deploy/Dockerfile")
	f.StringVar(&o.config.Overlay, "overlay", "", "cluster type: "+strings.Join(deploy.Overlays(), ", ")+"; "+overlayDefault)
	f.IntVar(&o.config.Coordinators, "coordinators", o.config.Coordinators, "number of coordinators: 1, 3 or 5")
	f.StringVar(&o.config.Data, "data", o.config.Data, "dataset: a PersistentVolumeClaim name, or a path on every node")
	f.StringVar(&o.config.DataStore, "data-store", "", "s3://BUCKET/PREFIX in which workers look for datasets, with the AWS_* variables in the Secret mp-data-store; workers then mount --data only if it is given; default: none")
	f.StringVar(&o.config.Checkpoints, "checkpoints", "", "also copy checkpoints to s3://BUCKET/PREFIX or a PersistentVolumeClaim; S3 needs the AWS_* variables in the Secret mp-checkpoints; default: no copies")
	f.StringVar(&o.config.Endpoint, "s3-endpoint", "", "S3 endpoint URL for --checkpoints and --data-store; default: Amazon S3")
	f.StringVar(&o.config.MLflow, "mlflow", "", "URL of an MLflow server to which coordinators log runs, with any MLFLOW_* variables in the Secret mp-mlflow; default: none")
	f.StringVar(&o.config.Queue, "queue", "", "Kueue LocalQueue, for --overlay kueue; default: mp")
	f.StringVar(&o.components, "with", "", "comma-separated optional components: "+strings.Join(deploy.Components(), ", ")+"; default: none")
}

func (o *renderOptions) addJobFlags(keyDefault string) {
	f := o.flags
	f.StringVar(&o.jobFile, "job", "", "job file to submit once the cluster is up; repeat the flag to let later files override earlier ones; default: none, use mp submit")
	f.StringVar(&o.config.JobKey, "job-key", "", "name of the training job in its Kubernetes objects; without --job, they wait for the job that you submit with this --key; "+keyDefault)
	f.IntVar(&o.config.MinWorkers, "min-workers", o.config.MinWorkers, "minimum number of workers; with fewer, jobs wait, and evictions below it are refused unless there is only one pod")
}

func (o *renderOptions) addCommonFlags(namespaceHelp string) {
	f := o.flags
	f.StringArrayVar(&o.patchFiles, "patch", nil, "file with Kustomize patches, such as for pull secrets, nodes, resources or storage; may be repeated; default: none")
	f.StringVar(&o.runtimeClass, "runtime-class", "", "RuntimeClass of the workers' pods, such as nvidia on k3s; default: the installation's or the cluster's")
	f.StringVar(&o.config.Namespace, "namespace", o.config.Namespace, namespaceHelp)
	f.StringVar(&o.kubeContext, "context", "", "kubectl context in which to look up existing objects; default: the current one")
}

// countWorkers sets the number of workers from --gpus or --workers.
func (o *renderOptions) countWorkers() error {
	if (o.gpus == 0) == (o.workers == 0) {
		return fmt.Errorf("%w: specify either --gpus N (workers with one GPU each) or --workers N (CPU workers on one machine)", job.ErrConfig)
	}
	o.config.Workers = o.gpus + o.workers
	return nil
}

// completeCluster fills in the defaults of addClusterFlags that depend on other flags.
func (o *renderOptions) completeCluster() {
	if o.config.DataStore != "" && !o.flags.Changed("data") {
		o.config.Data = ""
	}
	if o.config.Overlay == deploy.Kueue && o.config.Queue == "" {
		o.config.Queue = deploy.DefaultConfig(deploy.Kueue).Queue
	}
	if o.components != "" {
		o.config.With = strings.Split(o.components, ",")
	}
	o.config.Version = deploy.DeriveVersion(o.config.Image)
}

// readFiles reads the patches and the job file.
func (o *renderOptions) readFiles() error {
	for _, file := range o.patchFiles {
		patches, err := deploy.ReadPatches(file)
		if err != nil {
			return err
		}
		o.config.Patches = append(o.config.Patches, patches...)
	}
	if o.runtimeClass != "" {
		patch, err := deploy.NewRuntimeClassPatch(o.runtimeClass)
		if err != nil {
			return err
		}
		o.config.Patches = append(o.config.Patches, patch)
	}
	return o.readJob()
}
