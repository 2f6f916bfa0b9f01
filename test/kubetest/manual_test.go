package kubetest

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// manualCommand is a command of the manual, with the lines of output that it shows.
type manualCommand struct {
	text   string
	output []string
}

// manualSection is a step of the manual's walk-through.
type manualSection struct {
	title    string
	commands []manualCommand
}

// readWalkThrough returns the subsections of "Kubernetes" in docs/deployment.md.
func readWalkThrough(t *testing.T) (sections []manualSection) {
	page, err := os.ReadFile("../../docs/deployment.md")
	if err != nil {
		t.Fatal(err)
	}
	_, text, _ := strings.Cut(string(page), "\n## Kubernetes\n")
	text, _, _ = strings.Cut(text, "\n## ")
	for _, section := range strings.Split(text, "\n### ")[1:] {
		title, body, _ := strings.Cut(section, "\n")
		sections = append(sections, manualSection{title: title, commands: parseCommands(body)})
	}
	return sections
}

// readUpgradeCommands returns the commands of the walk-through's upgrade.
func readUpgradeCommands(t *testing.T) []manualCommand {
	sections := readWalkThrough(t)
	return sections[slices.IndexFunc(sections, func(s manualSection) bool { return s.title == "Upgrade" })].commands
}

// parseCommands reads indented code blocks. In a block with prompts, the other lines are output.
func parseCommands(text string) (all []manualCommand) {
	hasPrompts, terminator := false, "" // terminator ends the current here-document or loop
	for line := range strings.SplitSeq(text, "\n") {
		line, isCode := strings.CutPrefix(line, "    ")
		command, isPrompt := strings.CutPrefix(line, "$ ")
		switch last := len(all) - 1; {
		case !isCode:
			hasPrompts = false
		case terminator != "":
			if all[last].text += "\n" + line; line == terminator {
				terminator = ""
			}
		case hasPrompts && !isPrompt:
			all[last].output = append(all[last].output, line)
		default:
			all, hasPrompts = append(all, manualCommand{text: command}), isPrompt
			terminator = map[string]string{"<<EOF": "EOF", "do": "done"}[line[strings.LastIndexByte(line, ' ')+1:]]
		}
	}
	return all
}

// wantOutput checks that output has each line. Times of day and spacing may differ, and "..." matches anything.
func wantOutput(t *testing.T, output string, lines ...string) {
	t.Helper()
	for _, line := range lines {
		pattern := regexp.QuoteMeta(regexp.MustCompile(`\d\d:\d\d:\d\d`).ReplaceAllString(line, "..."))
		pattern = strings.Join(strings.Fields(strings.ReplaceAll(pattern, `\.\.\.`, ".*")), `\s+`)
		if !regexp.MustCompile(pattern).MatchString(output) {
			t.Errorf("the output lacks %q", line)
		}
	}
}

// walkThrough runs the manual's commands.
type walkThrough struct {
	*fixture
	*userShell                   // of the current section
	admin, firstUser, secondUser *userShell
	t                            *testing.T
	forwarded                    string // the pod of kubectl port-forward
}

// startWalkThrough provides what the manual assumes: a cluster, a dataset and the examples. `make image-root` stands in for docker.
func startWalkThrough(t *testing.T) *walkThrough {
	p := startControlPlane(t, requireEnv(t, "CONTROL_PLANE"))
	f := newFixture(t, p.api)
	w := &walkThrough{fixture: f, userShell: f.startShell(p), t: t}
	w.admin = w.userShell
	w.firstUser = f.startUserShell(p, "first")
	w.secondUser = f.startUserShell(p, "second")

	examples, err := filepath.Abs("../../examples")
	if err != nil {
		t.Fatal(err)
	}
	w.run(fmt.Sprintf("docker() { :; }; mkdir srv && ln -s %q .", examples))
	w.run("mp data synth photos --classes 3 --train-images 96 --val-images 24")
	return w
}

// runCommand runs a command of the manual on CPUs, and forwards to a coordinator that is not the leader.
func (w *walkThrough) runCommand(c manualCommand) {
	text := strings.NewReplacer("--gpus-per-pod 2", "--overlay local", "--gpus ", "--workers ", " /srv/", " "+w.root+"/srv/").Replace(c.text)
	if strings.Contains(text, "port-forward") {
		if w.forwarded = "mp-coordinator-0"; w.leaderPod().Name == w.forwarded {
			w.forwarded = "mp-coordinator-1"
		}
		text = strings.Replace(text, "mp-coordinator-0", w.forwarded, 1)
	}
	wantOutput(w.t, w.run(text), c.output...)
}

// runSection runs a section as the person that it addresses. A user's commands must leave the others' objects unchanged.
func (w *walkThrough) runSection(s manualSection) {
	switch s.title {
	case "Build the image", "Provide the data", "Install the cluster", "Back up", "Restore", "Upgrade", "Remove the cluster":
		w.userShell = w.admin
	case "Run a second job":
		w.userShell = w.secondUser
		defer w.expectUnchanged("first")()
	default:
		w.userShell = w.firstUser
		defer w.expectUnchanged("second")()
	}

	for _, c := range s.commands {
		w.runCommand(c)
	}
}

// expectUnchanged returns a function that checks that the installation, the coordinators' pods and the job of a key are as they are now.
func (w *walkThrough) expectUnchanged(key string) (check func()) {
	describe := func() string {
		const fields = `{range .items[*]}{.kind} {.metadata.name} {.metadata.uid} {.metadata.generation} {.metadata.labels} {.spec} {.data}{"\n"}{end}`
		const get = "kubectl -n mp get -o jsonpath='" + fields + "' "
		return w.admin.run("{ " + get + "statefulset,service,configmap,pdb,networkpolicy,pvc,pv -l app.kubernetes.io/part-of=mp-installation && " +
			get + "pod -l app.kubernetes.io/component=coordinator && " + get + "job,configmap,pdb -l job-key=" + key +
			`; } | while read -r kind name rest; do echo "$kind $name $(cksum <<<"$rest")"; done`)
	}
	before := describe()
	wantOutput(w.t, before, "StatefulSet mp-coordinator", "Pod mp-coordinator-2", "ConfigMap mp-installation")
	return func() {
		if after := describe(); after != before {
			w.t.Errorf("the objects of others have changed from\n%s\nto\n%s", before, after)
		}
	}
}

// wantWorkersReleased waits until the workers' Job of a key is complete.
func (w *walkThrough) wantWorkersReleased(key string) {
	w.run("kubectl -n mp wait job -l app.kubernetes.io/component=worker,job-key=" + key + " --for=condition=Complete --timeout=2m")
}

// wantRestorableBackup restores the backup of the upgrade with a program.
func (w *walkThrough) wantRestorableBackup(program string) {
	wantOutput(w.t, w.run(program+" coordinator restore before-upgrade.backup --data-dir downgraded --runs downgraded-runs"), "restored downgraded")
}

// wantWeightsOfTrain compares a job's weights with those of `mp train` with flags and the options that the coordinator chose.
func (w *walkThrough) wantWeightsOfTrain(id, flags string) {
	var shown struct {
		Job struct {
			Spec    map[string]any
			Outcome trainResult
		}
	}
	if err := json.Unmarshal([]byte(w.run("mp jobs show "+id+" --json 2>/dev/null")), &shown); err != nil {
		w.t.Fatal(err)
	}
	output := w.run(fmt.Sprintf("MP_TOKEN= mp train photos %s --cpu --workers 1 --shards %v --threads %v --runs local-%s --http none --json 2>/dev/null",
		flags, shown.Job.Spec["shards"], shown.Job.Spec["threads"], id))
	var want trainResult
	if err := json.Unmarshal([]byte(output), &want); err != nil || want.SHA256 == "" {
		w.t.Fatalf("mp train printed no hash (%v)", err)
	}
	if got := shown.Job.Outcome.SHA256; got != want.SHA256 {
		w.t.Errorf("job %s has weights %s, want those of mp train, %s", id, got, want.SHA256)
	}
}

// The commands of docs/deployment.md work in their order for an administrator and two users, and print what it shows.
func TestManual(t *testing.T) {
	requireEnv(t, "NEXT_IMAGE")
	w := startWalkThrough(t)
	checks := map[string]func(){
		"Check its status": func() { w.wantWorkersReleased("first") },
		"Fetch the model":  func() { w.wantWeightsOfTrain("1", "--job job.yaml") },
		"Run a second job": func() { w.wantWorkersReleased("second") },
		"Use a pretrained model or a training method": func() {
			if w.leaderPod().Name == w.forwarded {
				t.Error("the leader changed, so the model may not have been fetched through a follower")
			}
			w.wantWeightsOfTrain("3", "--job job.yaml --job distil.yaml")
			w.run(`fetched=$(mp checkpoint show third | grep 'sha256 of weights') && mp checkpoint show local-3/2*/ | grep -F "${fetched##* }"`)
			w.wantWorkersReleased("third")
		},
		"Upgrade": func() {
			wantOutput(t, w.run("kubectl -n mp exec mp-coordinator-2 -- /usr/bin/mp jobs fetch 3 --out /tmp/third"), "/tmp/third")
			wantOutput(t, w.run("kubectl -n mp exec mp-coordinator-0 -- /usr/bin/mp version"), "next")
			w.wantRestorableBackup("mp")
		},
		"Remove the cluster": func() {
			wantOutput(t, w.run("kubectl get pv,pods,validatingadmissionpolicy --all-namespaces"), "No resources found")
		},
	}
	for _, s := range readWalkThrough(t) {
		w.runSection(s)
		if check := checks[s.title]; check != nil {
			check()
			delete(checks, s.title)
		}
	}
	for title := range checks {
		t.Errorf("the manual has no section %q", title)
	}
}

// A job's workers and status do not depend on other jobs, or on the pod that follows it.
func TestJobsAreIndependent(t *testing.T) {
	w := startWalkThrough(t)
	for _, s := range readWalkThrough(t)[:4] { // until the first job is applied
		w.runSection(s)
	}
	await := func(key, condition string) string {
		w.run("kubectl -n mp wait job/mp-submit-" + key + " --timeout=5m --for=condition=" + condition)
		w.wantWorkersReleased(key)
		return w.run("kubectl -n mp logs --tail=-1 -l app.kubernetes.io/component=client,job-key=" + key)
	}
	w.userShell = w.secondUser
	defer w.expectUnchanged("first")()
	w.run(`render() { mp deploy job "$@"; }`)

	// Kueue suspends a Job until it admits it.
	w.run(`echo '{kind: Job, metadata: {name: mp-worker}, spec: {suspend: true}}' > queue.yaml`)
	w.run("render --workers 1 --job job.yaml --job-key queued --patch queue.yaml | kubectl apply -f -")
	w.run("echo 'init: /data/missing.pth' > missing.yaml && render --workers 1 --job missing.yaml --job-key rejected | kubectl apply -f -")
	await("first", "Complete")
	wantOutput(t, await("rejected", "Failed"), "/data/missing.pth")
	wantOutput(t, w.run("! render --workers 1 --job missing.yaml --job-key first | kubectl apply -f -"), "choose another key")

	w.run("kubectl -n mp delete pod -l job-key=queued")
	waitUntil(t, 2*time.Minute, "another pod follows the queued job", func(ctx context.Context) bool { return len(w.runningPods(ctx, "client")) == 1 })
	w.run(`kubectl -n mp patch $(kubectl -n mp get job -l app.kubernetes.io/component=worker,job-key=queued -o name) -p '{"spec":{"suspend":false}}'`)
	wantOutput(t, await("queued", "Complete"), "starts with 1 worker")
	wantOutput(t, w.run("kubectl -n mp get statefulset mp-coordinator -o jsonpath='generation {.metadata.generation}.'"), "generation 1.")

	w.run("echo 'training-method: examples/methods/sam.py:sam' > method.yaml")
	refusal := w.run("! render --workers 1 --job job.yaml --job method.yaml --job-key method")
	for _, command := range strings.Split(strings.TrimSpace(refusal), "\n  ")[1:] {
		w.runCommand(manualCommand{text: command})
	}
	await("method", "Complete")
}

// A cluster that an earlier release has deployed is upgraded by the manual's commands. Its job ends, and the next gets workers.
func TestEarlierReleaseIsUpgraded(t *testing.T) {
	earlier := requireEnv(t, "EARLIER_IMAGE")
	t.Setenv("NEXT_IMAGE", requireEnv(t, "IMAGE"))
	t.Setenv("IMAGE", earlier)
	w := startWalkThrough(t)
	const flags = " deploy render --workers 1 --image " + firstImage + " --data $PWD/photos"
	w.run(`installation() { mp deploy install --overlay local --data $PWD/photos "$@"; }`)
	// Outside its container, the earlier program would load the libraries of the checkout in which it was built.
	w.run(fmt.Sprintf(`earlier() { LD_LIBRARY_PATH=%[1]q/usr/lib/mp/lib %[1]q/usr/bin/mp "$@"; }`, earlier))
	w.run(`printf 'model: resnet8\nimage-size: 32\nepochs: 20\n' > job.yaml && earlier data pack photos`)
	w.run("kubectl create namespace mp && earlier deploy secrets | kubectl create -f -")
	w.run("earlier" + flags + " --job job.yaml | kubectl apply -f -")
	const inPod = "kubectl -n mp exec mp-coordinator-0 -- /usr/bin/mp "
	w.run("until kubectl -n mp logs -l app.kubernetes.io/component=coordinator --tail=-1 2>&1 | grep 'starts with'; do sleep 1; done")
	for _, c := range readUpgradeCommands(t) {
		w.runCommand(c)
	}
	w.wantRestorableBackup("earlier")
	w.run(inPod + "watch 1 --history 0")
	w.run("echo 'epochs: 1' > short.yaml && mp deploy job --workers 1 --job job.yaml --job short.yaml --job-key next | kubectl apply -f -")
	w.run("kubectl -n mp wait job/mp-submit-next --for=condition=Complete --timeout=5m")

	defer w.expectUnchanged("next")()
	wantOutput(t, w.run("! earlier"+flags+" | kubectl apply -f -"), "all jobs share this object")
}
