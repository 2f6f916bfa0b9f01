package deploy

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"

	"sigs.k8s.io/kustomize/api/resmap"
	"sigs.k8s.io/kustomize/api/types"
	kyaml "sigs.k8s.io/kustomize/kyaml/yaml"
)

// Each training job has its own objects, so that applying one changes nothing that another uses. Its key is in their names
// and in jobKeyLabel, and is the idempotency key by which the coordinators match it with its workers.

const (
	jobKeyLabel = "job-key"
	// maxJobKeyLength keeps the names of a JobSet's pods within 63 characters.
	maxJobKeyLength = 30
	// DataMount is the path of Config.Data in the pods.
	DataMount = "/data"
)

// ResolveJobKey returns the key of the training job, or "" if the workers are shared by all jobs.
func (c Config) ResolveJobKey() string {
	if c.JobKey != "" || len(c.Job) == 0 {
		return c.JobKey
	}
	return fmt.Sprintf("%.4x", sha256.Sum256(fmt.Appendf(nil, "%s\n%s", c.Data, c.Job)))
}

// appendJobKey returns the name that an object of the embedded tree has for this job.
func (c Config) appendJobKey(name string) string {
	if key := c.ResolveJobKey(); key != "" {
		return name + "-" + key
	}
	return name
}

// addStatusJob adds the Job that has the training's status. It submits Config.Job, or else waits for the user's submission.
func (c Config) addStatusJob(k *types.Kustomization) error {
	key := c.ResolveJobKey()
	if key == "" {
		return nil
	}
	addComponent(k, "submit")

	if len(c.Job) == 0 {
		container := object{
			"name": "submit", "args": []string{"watch", "--job-key=" + key, "--history=100", "--wait-for-copy"},
			"volumeMounts": []object{{"mountPath": DataMount, "$patch": "delete"}, {"mountPath": "/etc/mp", "$patch": "delete"}},
		}
		volumes := []object{{"name": "data", "$patch": "delete"}, {"name": "job", "$patch": "delete"}}
		return addPatches(k, deletionPatch("ConfigMap", "mp-job"),
			podPatch("batch/v1", "Job", "mp-submit", object{"containers": []object{container}, "volumes": volumes}))
	}

	env := []object{{"name": "MP_KEY", "value": key, "valueFrom": nil}}
	if c.MinWorkers > 1 {
		env = append(env, object{"name": "MP_MIN_WORKERS", "value": fmt.Sprint(c.MinWorkers)})
	}
	if c.JobData == DataMount {
		// Reading the dataset here gives the job the defaults of `mp train`, and fails this Job if the volume is unusable.
		const args = "/spec/template/spec/containers/0/args/-"
		addOperations(k, selectResource("Job", "mp-submit"), setField(args, "--upload=false"), setField(args, DataMount))
	}
	return addPatches(k, podPatch("batch/v1", "Job", "mp-submit",
		object{"containers": []object{{"name": "submit", "env": env}}, "volumes": []object{c.dataVolume()}}))
}

// dedicateWorkers assigns the workers to this job, and makes their disruption budget count only them.
func (c Config) dedicateWorkers(k *types.Kustomization) {
	key := c.ResolveJobKey()
	if key == "" {
		return
	}

	const pod = "/spec/template/spec"
	workers := selectResource("Job", "mp-worker")
	addOperations(k, workers,
		setField(pod+"/containers/0/args/-", "--job-key="+key), setField("/spec/template/metadata/labels/"+jobKeyLabel, key))
	// Scripts that name no key submit further jobs to these workers. Kueue must admit each job on its own.
	if c.JobKey == "" && c.Overlay != Kueue {
		addOperations(k, workers, setField(pod+"/containers/0/args/-", "--then-share"))
	}
	if c.Data != "" { // the volume as a whole need not be a dataset
		addOperations(k, workers, object{"op": "replace", "path": workerDataArg, "value": "--data=" + cmp.Or(c.JobData, DataMount)})
	}
	if slices.Contains(c.With, withDRA) {
		addOperations(k, workers, setField(pod+"/resourceClaims/0/resourceClaimTemplateName", c.appendJobKey("mp-gpu")))
	}

	addOperations(k, selectResource("PodDisruptionBudget", "mp-worker"),
		object{"op": "remove", "path": "/spec/selector/matchExpressions"}, setField("/spec/selector/matchLabels/"+jobKeyLabel, key))
	addOperations(k, selectResource("Job", "mp-submit"), setField("/spec/template/metadata/labels/"+jobKeyLabel, key))
}

// renameObjects gives the objects their final names, and labels those of the job. It skips any that were not rendered.
func (c Config) renameObjects(k *types.Kustomization) {
	key := c.ResolveJobKey()
	rename := func(kind, name, suffix string) {
		operations := []object{setField("/metadata/name", c.appendJobKey(name)+suffix)}
		if key != "" {
			operations = append(operations, setField("/metadata/labels/"+jobKeyLabel, key))
		}
		addOperations(k, selectResource(kind, name), operations...)
	}

	kind := "Job"
	name := "mp-worker"
	imageSuffix := ""
	if c.Overlay == JobSet {
		kind = "JobSet"
		name = "mp"
	}
	// A Job's image is immutable, so another image needs another Job.
	if c.Image != defaultImage {
		imageSuffix = fmt.Sprintf("-%.4x", sha256.Sum256([]byte(c.Image)))
		addOperations(k, selectResource(kind, name), setField("/spec/ttlSecondsAfterFinished", 24*60*60))
	}
	rename(kind, name, imageSuffix)

	volumeSuffix := ""
	if c.Namespace != defaultNamespace { // PersistentVolumes are cluster-scoped. Kustomize updates the claim.
		volumeSuffix = "-" + c.Namespace
	}
	rename("PersistentVolume", defaultClaim, volumeSuffix)

	if key == "" {
		return
	}
	rename("PersistentVolumeClaim", defaultClaim, "")
	rename("ConfigMap|PodDisruptionBudget|NetworkPolicy", "mp-worker", "")
	rename("ResourceClaimTemplate", "mp-gpu", "")
	rename("Job", "mp-submit", "")
	// With the hash, the API server rejects another job file under a key that is in use, because the Job is immutable.
	rename("ConfigMap", "mp-job", fmt.Sprintf("-%.4x", sha256.Sum256(c.Job)))
}

// ListSubmitMounts returns the directories in which the pod that submits the job can find the user's files.
func ListSubmitMounts(rendered resmap.ResMap) (dirs []string) {
	for _, r := range rendered.Resources() {
		mounts, err := r.Pipe(kyaml.Lookup("spec", "template", "spec", "containers", "[name=submit]", "volumeMounts"))
		if err == nil && mounts != nil {
			dirs, _ = mounts.ElementValues("mountPath") // none, if a patch has replaced the list by something else
		}
	}
	return slices.DeleteFunc(dirs, func(dir string) bool { return dir == "/tmp" || dir == "/etc/mp" })
}
