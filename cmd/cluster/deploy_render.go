package cluster

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/app/launch"
	"mp/cmd/cli"
	"mp/deploy"
	"mp/internal/shell"
	"mp/run/job"
)

// renderOptions holds the flags of `mp deploy render`.
type renderOptions struct {
	config        deploy.Config
	gpus, workers int
	components    string
	jobFile       string
	job           launch.PodJob // read from jobFile
	patchFiles    []string
	out           string
	flags         *pflag.FlagSet
}

// newRenderCommand returns `mp deploy render`.
func newRenderCommand(e *cli.Env) *cobra.Command {
	var o renderOptions
	d := deploy.DefaultConfig(deploy.GPU)
	c := &cobra.Command{
		Use:   "render --gpus N --image IMAGE",
		Short: "Print the Kubernetes manifests of a cluster",
		Long: "Print manifests for `kubectl apply -f -`: coordinators, an elastic Job of workers, disruption budgets and network policies.\n" +
			"\n" +
			"With --job or --job-key, the workers belong to one training job, and the Job mp-submit-KEY has its status and its log. Otherwise all jobs share the workers.\n" +
			"\n" +
			"The kustomizations are built in; --patch changes them, and --out writes them to a directory. Pods wait for the Secrets that `mp deploy secrets | kubectl create -f -` creates.",
		Example: "  mp deploy render --gpus 8 --image repo/mp:1 | kubectl apply -f -\n" +
			"  mp deploy render --workers 2 --image mp:dev --data /srv/photos   # kind, k3s\n" +
			"  mp deploy render --gpus 8 --image repo/mp:1 --overlay kueue --out deployment",
		Args: cobra.NoArgs,
	}
	f := c.Flags()
	f.SortFlags, o.flags = false, f
	f.IntVar(&o.gpus, "gpus", 0, "number of workers, with one GPU each")
	f.IntVar(&o.config.GPUsPerPod, "gpus-per-pod", 1, "GPUs in each worker pod; only GPUs of one pod reach each other directly, so use the number of GPUs in a node")
	f.IntVar(&o.workers, "workers", 0, "number of CPU workers, all on one machine")
	f.StringVar(&o.config.Image, "image", "", "container image as NAME[:TAG][@DIGEST] (required); build it from deploy/Dockerfile")
	f.StringVar(&o.config.Overlay, "overlay", "", "cluster type: "+strings.Join(deploy.Overlays(), ", ")+"; default: gpu with --gpus, local with --workers")
	f.StringVar(&o.config.Namespace, "namespace", d.Namespace, "namespace for all objects; the manifests create it")
	f.IntVar(&o.config.Coordinators, "coordinators", d.Coordinators, "number of coordinators: 1, 3 or 5")
	f.IntVar(&o.config.MinWorkers, "min-workers", d.MinWorkers, "minimum number of workers; with fewer, jobs wait, and evictions below it are refused")
	f.StringVar(&o.config.Data, "data", d.Data, "dataset: a PersistentVolumeClaim name, or a path on every node")
	f.StringVar(&o.config.DataStore, "data-store", "", "s3://BUCKET/PREFIX in which workers look for datasets, with the AWS_* variables in the Secret mp-data-store; workers then mount --data only if it is given; default: none")
	f.StringVar(&o.config.Checkpoints, "checkpoints", "", "also copy checkpoints to s3://BUCKET/PREFIX or a PersistentVolumeClaim; S3 needs the AWS_* variables in the Secret mp-checkpoints; default: no copies")
	f.StringVar(&o.config.Endpoint, "s3-endpoint", "", "S3 endpoint URL for --checkpoints and --data-store; default: Amazon S3")
	f.StringVar(&o.config.Queue, "queue", "", "Kueue LocalQueue, for --overlay kueue; default: mp")
	f.StringVar(&o.components, "with", "", "comma-separated optional components: "+strings.Join(deploy.Components(), ", ")+"; default: none")
	f.StringVar(&o.jobFile, "job", "", "job file to submit once the cluster is up; repeat the flag to let later files override earlier ones; default: none, use mp submit")
	f.StringVar(&o.config.JobKey, "job-key", "", "name of the training job in its Kubernetes objects; without --job, they wait for the job that you submit with this --key; default: a hash of --job and --data")
	f.StringArrayVar(&o.patchFiles, "patch", nil, "file with Kustomize patches, such as for pull secrets, nodes, resources or storage; may be repeated; default: none")
	f.StringVar(&o.out, "out", "", "write kustomizations to this directory, for kubectl apply -k; default: print manifests")
	c.RunE = func(*cobra.Command, []string) error {
		if o.config.DataStore != "" && !f.Changed("data") {
			o.config.Data = ""
		}
		return renderManifests(c.Context(), e, o)
	}
	return c
}

// complete validates the flags, fills in dependent defaults and reads the patches and the job file.
func (o *renderOptions) complete() error {
	switch {
	case (o.gpus == 0) == (o.workers == 0):
		return fmt.Errorf("%w: specify either --gpus N (workers with one GPU each) or --workers N (CPU workers on one machine)", job.ErrConfig)
	case o.gpus != 0:
		o.config.Workers = o.gpus
		if o.config.Overlay == "" {
			o.config.Overlay = deploy.GPU
		}
		if o.config.Overlay == deploy.Local {
			return fmt.Errorf("%w: --overlay %s has no GPUs: use --workers, or another overlay", job.ErrConfig, deploy.Local)
		}
	default:
		o.config.Workers = o.workers
		if o.config.Overlay == "" {
			o.config.Overlay = deploy.Local
		}
		if o.config.Overlay != deploy.Local {
			return fmt.Errorf("%w: --overlay %s gives each worker a GPU: use --gpus, or --overlay %s", job.ErrConfig, o.config.Overlay, deploy.Local)
		}
	}
	if o.config.Overlay == deploy.Kueue && o.config.Queue == "" {
		o.config.Queue = deploy.DefaultConfig(deploy.Kueue).Queue
	}
	if o.components != "" {
		o.config.With = strings.Split(o.components, ",")
	}
	o.config.Version = imageTag(o.config.Image)
	for _, file := range o.patchFiles {
		patches, err := deploy.ReadPatches(file)
		if err != nil {
			return err
		}
		o.config.Patches = append(o.config.Patches, patches...)
	}
	return o.readJob()
}

// imageTag returns the tag of a container image reference, or "" if it has none.
func imageTag(image string) string {
	name, _, _ := strings.Cut(image, "@")
	if colon := strings.LastIndexByte(name, ':'); colon > strings.LastIndexByte(name, '/') {
		return name[colon+1:]
	}
	return ""
}

// renderResult is the JSON output of `mp deploy render --out`.
type renderResult struct {
	Folder string `json:"folder"`
}

// manifestList is a Kubernetes List object.
type manifestList struct {
	APIVersion string           `json:"apiVersion"`
	Kind       string           `json:"kind"`
	Items      []map[string]any `json:"items"`
}

// renderManifests prints the Kubernetes manifests, or writes kustomizations if --out is set.
func renderManifests(ctx context.Context, e *cli.Env, o renderOptions) error {
	if err := o.complete(); err != nil {
		return err
	}
	all, err := deploy.Render(o.config)
	if err != nil {
		return err
	}
	if err := o.checkJob(ctx, deploy.ListSubmitMounts(all)); err != nil {
		return err
	}
	if isSubmittedByUser := o.config.JobKey != "" && o.jobFile == ""; isSubmittedByUser && o.config.MinWorkers > 1 {
		fmt.Fprintln(e.Stderr, "warning: with --job-key alone, --min-workers only limits evictions; pass it to `mp submit` too")
	}
	if o.gpus > 1 && !o.flags.Changed("gpus-per-pod") {
		fmt.Fprintln(e.Stderr, "warning: each pod gets one GPU, so the GPUs of a node cannot use NCCL and sum gradients over the slower gRPC ring; "+
			"set --gpus-per-pod to the number of GPUs in a node, even if that is 1")
	}
	if o.out != "" {
		folder, err := deploy.Write(o.config, o.out)
		if err != nil {
			return err
		}
		if e.JSON {
			return e.PrintJSON(renderResult{folder})
		}
		_, err = fmt.Fprintf(e.Stdout, "Next: kubectl apply -k %s\n", shell.QuotePath(folder))
		return err
	}
	if !e.JSON {
		text, err := all.AsYaml()
		if err == nil {
			_, err = e.Stdout.Write(text)
		}
		return err
	}
	list := manifestList{APIVersion: "v1", Kind: "List"}
	for _, r := range all.Resources() {
		item, err := r.Map()
		if err != nil {
			return err
		}
		list.Items = append(list.Items, item)
	}
	return e.PrintJSON(list)
}
