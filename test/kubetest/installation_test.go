package kubetest

import "testing"

// startWithoutNode returns a control plane whose pods stay pending, and a fixture for its shells.
func startWithoutNode(t *testing.T) (*controlPlane, *fixture) {
	p := startControlPlane(t, requireEnv(t, "CONTROL_PLANE"))
	return p, &fixture{t: t, api: p.api, root: t.TempDir(), mp: requireEnv(t, "MP")}
}

// Applying manifests keeps what the namespace's owner, the installation and Kueue have set.
func TestExistingObjectsAreRespected(t *testing.T) {
	p, f := startWithoutNode(t)
	admin := f.startShell(p)
	user := f.startUserShell(p, "first")
	const apply = " | kubectl apply -f -"
	const render = "mp deploy render --overlay kueue --gpus-per-pod 1 --image mp:1"
	admin.run(`echo '{apiVersion: v1, kind: Namespace, metadata: {name: mp, labels: {pod-security.kubernetes.io/enforce: baseline}}}'` + apply)
	admin.run("kubectl -n mp create rolebinding mp-users --clusterrole=edit --group=mp-users")
	admin.run("echo 'epochs: 1' > job.yaml && echo '{kind: Job, metadata: {name: mp-worker}, spec: {suspend: true}}' > suspend.yaml")

	checkScaling := func(s *userShell, command, key string) {
		command += " --job job.yaml --job-key " + key
		workers := " $(kubectl -n mp get job -l app.kubernetes.io/component=worker,job-key=" + key + " -o name) "
		s.run(command + " --gpus 1 --patch suspend.yaml" + apply)
		s.run("kubectl -n mp patch" + workers + `--type=json -p '[{"op": "replace", "path": "/spec/suspend", "value": false},
			{"op": "add", "path": "/spec/template/spec/tolerations/-", "value": {"key": "spot", "operator": "Exists"}}]'`)
		s.run(command + " --gpus 4" + apply)
		wantOutput(t, s.run("kubectl -n mp get"+workers+"-o jsonpath='{.spec.parallelism} pods, {..tolerations[*].key}'"), "4 pods, ... spot")
	}
	checkScaling(admin, render, "rendered")
	wantOutput(t, admin.run("! "+render+" --gpus 4 --job job.yaml --job <(echo 'seed: 2') --job-key rendered"+apply), "immutable")

	admin.run("mp deploy install --overlay kueue --gpus-per-pod 8 --image mp:2 --checkpoints s3://bucket" + apply)
	checkScaling(user, "mp deploy job", "installed")

	for _, s := range []*userShell{user, admin} {
		wantOutput(t, s.run("! "+render+" --gpus 1"+apply), "image mp:1 instead of mp:2", "statefulsets.apps ... all jobs share this object")
	}
	wantOutput(t, admin.run("kubectl -n mp get statefulset mp-coordinator -o jsonpath='{..image} {..env[*].value}'"), "mp:2 ...s3://bucket")
	wantOutput(t, admin.run("kubectl get namespace mp --show-labels"), "enforce=baseline")

	// Only the eviction of a ready pod depends on the budget.
	user.run("mp deploy job --gpus 8 --job-key single" + apply)
	admin.run("until pod=$(kubectl -n mp get pod -l app.kubernetes.io/component=worker,job-key=single -o jsonpath='{.items[0].metadata.name}'); do sleep 1; done")
	admin.run(`kubectl -n mp patch pod $pod --subresource=status -p '{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}'`)
	admin.run("kubectl -n mp wait pdb/mp-worker-single --for=jsonpath='{.status.currentHealthy}'=1")
	if err := f.evictPod(t.Context(), admin.run("printf %s $pod")); err != nil {
		t.Errorf("evict the only pod of a job: %v", err)
	}
}
