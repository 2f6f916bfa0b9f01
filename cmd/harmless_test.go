package cmd

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"fmt"
	"image/png"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/data/datatest"
	"mp/internal/exitcode"
	"mp/internal/outputs"
	"mp/internal/process"
	"mp/protocol/trust"
	"mp/test/cmdtest"
	"mp/test/testenv"
	"mp/test/testutil"
)

// outputCase is how the test makes a command write to one of its outputs.
type outputCase struct {
	line string // OUT stands for the output
	file string // the name of an output file; empty for a directory

	earlier   []string // for a directory: other lines of the command, whose parts must not remain
	needsNew  bool     // the command refuses its own earlier output
	keepsMore bool     // a directory has other parts after a repetition, or none with a fixed name
	isSlow    bool     // only refusals are checked, except in the nightly run
}

const (
	smallJob    = " --model resnet8 --epochs 1 --threads 1 --shards 1 --batch-size 16"
	trainLine   = "train photos --workers 1 --http none --pictures=false" + smallJob
	attackLine  = "attack photos --threads 1 --images 2 --checkpoint first"
	explainLine = "explain photos --threads 1 --method saliency --checkpoint first"
	renderLine  = "deploy render --gpus 1 --image repo/mp:1"
)

// listOutputCases returns the case of each output in the command tree. CLUSTER stands for the flags of a running one.
func listOutputCases() map[string]outputCase {
	return map[string]outputCase{
		"mp predict --out":        {line: "predict first photos/cat --threads 1 --out OUT", file: "p.txt"},
		"mp predict --embeddings": {line: "predict first photos/cat --threads 1 --embeddings OUT", file: "e.npy"},
		"mp mistakes --out":       {line: "mistakes first --threads 1 --out OUT", file: "m.csv"},
		"mp attack --save":        {line: attackLine + " --attack fgsm --save OUT", file: "a.safetensors"},
		"mp explain --maps":       {line: explainLine + " --images 1 --maps OUT", file: "m.safetensors"},
		"mp data show --out":      {line: "data show photos --images 2 --out OUT", file: "s.png"},
		"mp report --bundle":      {line: "report first --no-compute --bundle OUT", file: "b.zip"},
		"mp doctor --save":        {line: "doctor --compute cpu --save OUT", file: "d.safetensors", isSlow: true},
		"mp doctor gpu --out":     {line: "doctor gpu --device cpu --quick --only graphs --out OUT", file: "g.txt", isSlow: true},
		"mp drill --out":          {line: "drill term --out OUT", file: "d.json", isSlow: true},

		"mp deploy secrets --worker-token": {line: "deploy secrets --token-file secret --worker-token OUT", file: "w.token"},
		"mp coordinator backup FILE":       {line: "coordinator backup OUT CLUSTER", file: "c.backup"},
		"mp export OUT":                    {line: "export first OUT", file: "x.safetensors", needsNew: true},
		"mp checkpoint convert OUT":        {line: "checkpoint convert first OUT", file: "c.pth", needsNew: true},

		"mp evaluate --out": {line: "evaluate first --threads 1 --out OUT", earlier: []string{
			"evaluate first --threads 1 --images 1 --corruptions contrast --severity 1 --out OUT",
		}},
		"mp attack --out": {line: attackLine + " --attack fgsm --out OUT", earlier: []string{
			attackLine + " --attack pgd --steps 1 --curve eps --points 1/255,2/255 --smallest-eps --out OUT",
			attackLine + " --shared universal --steps 1 --batch-size 2 --out OUT",
			attackLine + " --checkpoint model.safetensors --attack fgsm --out OUT",
		}},
		"mp explain --out": {line: explainLine + " --images 1 --out OUT", earlier: []string{
			explainLine + " --split all --against first --images 17 --out OUT",
			explainLine + " --checkpoint model.safetensors --images 1 --out OUT",
		}},
		"mp report --out":        {line: "report first --no-compute --out OUT", earlier: []string{"report first second --no-compute --out OUT"}},
		"mp deploy render --out": {line: renderLine + " --out OUT", earlier: []string{renderLine + " --overlay kueue --out OUT"}},
		"mp man DIR":             {line: "man OUT"},
		"mp data pack --out":     {line: "data pack photos --out OUT"},
		"mp jobs fetch --out":    {line: "jobs fetch 1 --out OUT CLUSTER"},
		"mp drill --keep":        {line: "drill term --keep OUT", keepsMore: true, isSlow: true},
		"mp drill soak --keep":   {line: "drill soak --minutes 0.1 --coordinators 1 --workers 2 --faults kill --model simplenet --keep OUT", keepsMore: true, isSlow: true},
	}
}

// listCommandsNotRun returns the commands that the test does not run, by the reason.
func listCommandsNotRun() map[string][]string {
	return map[string][]string{
		"it only prints": {
			"help", "recipes", "ui", "completion", "version", "jobs", "jobs show", "coordinator members", "token",
			"deploy install", "deploy job", "deploy workers", "checkpoint show", "runs results", "runs table",
		},
		"it only changes the cluster's state": {
			"jobs cancel", "jobs drain", "jobs pause", "jobs resume", "token revoke", "token change-secret",
			"coordinator members add", "coordinator members remove", "coordinator members recover",
		},
		"it packs as mp data pack does, and writes to a bucket": {"data push"},
		"it writes to a temporary directory, or packs as mp data pack does": {
			"bench", "bench attack", "bench control", "bench conv", "bench data", "bench decode", "bench fusion", "bench gpu", "bench loader",
			"bench method", "bench pack", "bench predict", "bench ring", "bench step",
		},
	}
}

// TestCommandsHarmNothing runs every command that writes in a tree of a user's files; see userTree.check.
func TestCommandsHarmNothing(t *testing.T) {
	cases := listOutputCases()
	var declared []string
	for _, c := range listCommands() {
		declared = append(declared, listOutputs(c)...)
	}
	slices.Sort(declared)
	if got := slices.Sorted(maps.Keys(cases)); !slices.Equal(got, declared) {
		t.Fatalf("listOutputCases has\n%q\nbut the commands have the outputs\n%q", got, declared)
	}

	covered := map[string]bool{}
	isComplete := true
	for _, umask := range []fs.FileMode{0o002, 0o022, 0o077} {
		hasFinished := false
		t.Run(fmt.Sprintf("umask %03o", umask), func(t *testing.T) {
			u := newUserTree(t, umask, covered)
			u.act(func() { writeUserFiles(t) })
			u.runTraining(t)
			u.runDatasetCommands(t)
			cluster := u.startCluster(t)

			// What the umask cannot affect is checked under one.
			isThorough := umask == 0o022
			u.checkOutputs(t, cases, cluster, isThorough)
			u.checkInputsAreKept(t)
			u.runRemovals(t, cluster)
			if isThorough {
				u.checkCopiesFollowEdits(t)
			}
			hasFinished = true
		})
		isComplete = isComplete && hasFinished
	}

	notRun := slices.Concat(slices.Collect(maps.Values(listCommandsNotRun()))...)
	for _, c := range listCommands() {
		isGroup := c.HasSubCommands() && !c.HasAvailableLocalFlags() || !c.HasParent()
		isListed := slices.Contains(notRun, strings.TrimPrefix(c.CommandPath(), "mp "))
		if isComplete && !isGroup && !isListed && !covered[c.CommandPath()] {
			t.Errorf("%s was not run: run it here, or add it to listCommandsNotRun", c.CommandPath())
		}
	}
}

// writeUserFiles writes datasets, a model, links, a pipe, and a cache of huggingface_hub with damaged weights.
func writeUserFiles(t *testing.T) {
	cmdtest.NoiseFolder(t, "photos", 0, 40, png.NoCompression)
	cmdtest.NoiseFolder(t, "private", 40, 60, png.NoCompression)
	for path, e := range scanTree("private") {
		if e.mode.IsRegular() {
			must(t, os.Chmod(filepath.Join("private", path), 0o600))
		}
	}
	must(t, os.Rename(cmdtest.UntrainedNetwork(t, ".", "resnet8", 2), "untrained.safetensors"))
	must(t, os.Symlink("photos", "shortcut"))
	must(t, syscall.Mkfifo("photos/pipe", 0o600))

	const repo = "hub/models--someone--net/"
	commit := strings.Repeat("1", 40)
	etag := fmt.Sprintf("%x", sha256.Sum256([]byte("weights")))
	stored := "blobs/ab/" + strings.Repeat("ab", 32)
	for path, content := range map[string]string{
		"secret":             trust.NewSecret(),
		"photos/README.md":   "Taken in May.\n",
		"cache/other/notes":  "Another program's cache.\n",
		"runs/notes.txt":     "The first run is the baseline.\n",
		"hub/" + stored:      "weigh",
		repo + "blobs/other": "",
		repo + "refs/main":   commit,
		repo + "snapshots/" + commit + "/config.json": `{"architecture": "resnet18", "num_classes": 1000, "pretrained_cfg": {"input_size": [3, 224, 224]}}`,
	} {
		must(t, os.MkdirAll(filepath.Dir(path), 0o777))
		must(t, os.WriteFile(path, []byte(content), 0o666))
	}
	must(t, os.Symlink("../../"+stored, repo+"blobs/"+etag))
	must(t, os.Symlink("../../blobs/"+etag, repo+"snapshots/"+commit+"/model.safetensors"))
}

// runTraining creates the runs first and second, and model.safetensors.
func (u *userTree) runTraining(t *testing.T) {
	u.run(t, 0, trainLine+" --name first --checkpoints copies")
	first := cmdtest.OnlyMatch(t, "runs/*-first")
	u.write(t, first+"/notes.txt", []byte("Good.\n"))
	u.write(t, first+"/checkpoints/notes.txt", []byte("Keep these.\n"))

	u.run(t, 0, "checkpoint fetch copies/"+filepath.Base(first)+" fetched")
	u.run(t, exitcode.BadInput, "checkpoint fetch copies/"+filepath.Base(first)+" photos")
	u.run(t, 0, trainLine+" --name second --seed 1 --epochs 2")
	u.run(t, 0, "export first model.safetensors")
	u.run(t, 0, "report first --threads 1 --images 2")
	u.run(t, 0, "verify first --workers 1")
	u.run(t, 0, attackLine+" --attack fgsm --save attacked")
	cmdtest.WantAll(t, u.run(t, exitcode.BadInput, "predict photos/cat/00.png --model someone/net"), "seems damaged")
}

func (u *userTree) runDatasetCommands(t *testing.T) {
	for _, line := range []string{"describe photos", "verify photos", "pack private", "synth shapes --classes 2 --train-images 2 --val-images 1"} {
		u.run(t, 0, "data "+line)
	}
	u.write(t, "lists/train.txt", []byte("Trains leave at 9.\n"))
	u.run(t, exitcode.BadInput, "data synth lists")

	archive := datatest.Gzip(t, datatest.Tar(t,
		datatest.Member{Name: "images/val/1.jpg", Content: string(datatest.JPEG(t, 1))},
		datatest.Member{Name: "README", Content: "MiniPlaces", Kind: tar.TypeReg}))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(archive) }))
	defer server.Close()
	u.run(t, 0, "data fetch places --lists none --url "+server.URL+"/data.tar.gz")
	u.write(t, "places/README", []byte("Downloaded in May.\n"))
	u.run(t, exitcode.BadInput, "data unpack places")
	u.act(func() { must(t, os.Remove("places/README")) })
	u.run(t, 0, "data unpack places")
	u.run(t, 0, "data unpack places")
}

// startCluster trains job 1 on a cluster, and returns the flags that reach it. Only the coordinator keeps running.
func (u *userTree) startCluster(t *testing.T) (flags string) {
	_, address := cmdtest.StartCoordinator(t, "--data-dir", "state", "--runs", "cluster-runs", "--tls", "on", "--token-file", "secret")
	flags = "--token-file secret --coordinator " + address
	worker := cmdtest.StartProcess(t, strings.Fields("worker --cpu --threads 1 --scratch scratch --cache worker-cache "+flags)...)
	u.cover(t, []string{"coordinator"})
	u.cover(t, []string{"worker"})

	u.run(t, 0, "submit photos --pictures=false "+flags+smallJob)
	testutil.WaitUntil(t, "the job has trained", func() bool {
		if cmdtest.HasExited(worker) {
			t.Fatal("the worker has exited:", process.LastLines(worker.Log, 5))
		}
		latest, _ := filepath.Glob("cluster-runs/*/checkpoints/latest")
		return len(latest) > 0
	})
	u.run(t, 0, "watch 1 "+flags)
	worker.Signal(syscall.SIGKILL)
	<-worker.Done
	return flags
}

// checkOutputs runs each case. Every output file is of another kind to all other cases.
func (u *userTree) checkOutputs(t *testing.T, cases map[string]outputCase, cluster string, isThorough bool) {
	others := map[string][]byte{"notes": []byte("Ask Ann about room 12\n"), "table": []byte("image,label\ncat/00.png,dog\n")}
	for name, path := range map[string]string{"photo": "photos/cat/00.png", "model": "model.safetensors", "secret": "secret"} {
		others[name] = readFile(t, path)
	}
	forEachCase := func(check func(name, dir string, c outputCase)) {
		for _, name := range slices.Sorted(maps.Keys(cases)) {
			c := cases[name]
			c.line = strings.Replace(c.line, "CLUSTER", cluster, 1)
			dir := filepath.Join("out", strings.ReplaceAll(name, " ", "_"))
			u.act(func() { must(t, os.MkdirAll(dir, 0o777)) })
			check(name, dir, c)
		}
	}

	forEachCase(func(name, dir string, c outputCase) {
		if c.isSlow && !(isThorough && testenv.IsLong()) {
			u.cover(t, strings.Fields(c.line))
			return
		}
		path := filepath.Join(dir, "new"+c.file)
		u.run(t, 0, c.at(path))
		switch {
		case !isThorough:
		case c.file == "":
			u.checkDirectory(t, c, path)
		default:
			others[name] = readFile(t, path)
			u.checkFile(t, c, path)
		}
	})
	forEachCase(func(name, dir string, c outputCase) {
		if c.file == "" || !isThorough {
			return
		}
		for other, content := range others {
			if other != name {
				path := filepath.Join(dir, strings.ReplaceAll(other, " ", "_")+"-"+c.file)
				u.write(t, path, content)
				u.wantRefusal(t, c.at(path), filepath.Base(path))
			}
		}
	})
}

func (c outputCase) at(path string) string { return strings.Replace(c.line, "OUT", path, 1) }

// wantRefusal checks that a command names the file that is in its way, and writes nothing. Only packs are checked
// one by one.
func (u *userTree) wantRefusal(t *testing.T, line, name string) {
	t.Helper()
	before := listTree("out")
	cmdtest.WantAll(t, u.run(t, exitcode.BadInput, line), name)
	isExpected := func(path string) bool { return slices.Contains(before, path) || strings.HasPrefix(line, "data pack ") }
	if written := slices.DeleteFunc(listTree("out"), isExpected); len(written) > 0 {
		t.Errorf("mp %s was refused, but wrote %q", line, written)
	}
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	must(t, err)
	return content
}

// checkFile writes over the earlier output at path, and to an empty file, a link, a device and a pipe.
func (u *userTree) checkFile(t *testing.T, c outputCase, path string) {
	if c.needsNew {
		u.wantRefusal(t, c.at(path), path)
		return
	}
	u.run(t, 0, c.at(path))
	start := readFile(t, path)[:1]
	wantOutput := func(where string, got []byte) {
		t.Helper()
		isRandom := filepath.Ext(path) == ".safetensors" // it starts with a length
		if len(got) == 0 || !isRandom && !bytes.HasPrefix(got, start) {
			t.Errorf("mp %s: the %s received %.20q, want %q...", c.line, where, got, start)
		}
	}

	sibling := func(prefix string) string { return filepath.Join(filepath.Dir(path), prefix+c.file) }
	u.act(func() {
		must(t, os.Symlink("empty"+c.file, sibling("link")))
		must(t, os.Symlink(os.DevNull, sibling("null")))
		must(t, syscall.Mkfifo(sibling("pipe"), 0o600))
	})
	must(t, os.WriteFile(sibling("empty"), nil, 0o666))
	u.run(t, 0, c.at(sibling("link")))
	wantOutput("empty target of a link", readFile(t, sibling("empty")))

	received := make(chan []byte, 1)
	go func() {
		content, _ := os.ReadFile(sibling("pipe"))
		received <- content
	}()
	u.run(t, 0, c.at(sibling("pipe")))
	if t.Failed() { // the pipe may be gone
		t.FailNow()
	}
	wantOutput("pipe", <-received)
	u.run(t, 0, c.at(sibling("null")))
}

// checkDirectory repeats a command after its variants, and next to the user's files. fresh has its output.
func (u *userTree) checkDirectory(t *testing.T, c outputCase, fresh string) {
	reused := fresh + "-reused"
	for _, name := range []string{"notes.txt", "pgd-copy.png", "sheet-009.png", "corruptions.png.txt", "1-mine/notes.txt"} {
		u.write(t, filepath.Join(reused, name), readFile(t, "photos/cat/00.png"))
	}
	want := slices.Concat(listTree(fresh), listTree(reused))
	slices.Sort(want)
	for _, line := range append([]string{c.line}, c.earlier...) {
		u.run(t, 0, outputCase{line: line}.at(reused))
		u.run(t, 0, c.at(reused))
		got := slices.DeleteFunc(listTree(reused), func(name string) bool { return name == outputs.ListFile })
		if !c.keepsMore && !slices.Equal(got, want) {
			t.Errorf("after mp %s, mp %s left\n%q\nwant\n%q", line, c.line, got, want)
		}
	}
	if c.keepsMore {
		return
	}

	const maxParts = 6
	parts := scanTree(fresh)
	names := slices.DeleteFunc(listTree(fresh), func(name string) bool { return parts[name].mode.IsDir() || isBookkeeping(name) })
	for i, name := range names[:min(maxParts, len(names))] {
		dir := fmt.Sprint(fresh, "-blocked", i)
		u.write(t, filepath.Join(dir, name), []byte("Ask Ann about room 12\n"))
		u.wantRefusal(t, c.at(dir), filepath.Base(name))
	}
}

// isBookkeeping reports whether only mp would give a file this name.
func isBookkeeping(name string) bool {
	return strings.HasPrefix(name, ".") || strings.HasSuffix(name, ".pack.made")
}

// checkInputsAreKept names inputs as outputs, although they are of the output's kind.
func (u *userTree) checkInputsAreKept(t *testing.T) {
	const predict = "predict first photos --threads 1 --top 1 --out "
	u.run(t, 0, predict+"labels.csv")
	u.run(t, 0, predict+"photos/own.csv")
	u.run(t, 0, predict+"shortcut/own.csv")
	u.write(t, "photos/checked.csv", readFile(t, "labels.csv"))
	u.wantRefusal(t, predict+"shortcut/../shortcut/checked.csv", "part of photos")
	u.act(func() { must(t, os.Remove("photos/checked.csv")) })

	// A corrected label leaves the file of the same kind and size.
	predicted := readFile(t, "labels.csv")
	u.write(t, "labels.csv", []byte(strings.NewReplacer(",cat,", ",dog,", ",dog,", ",cat,").Replace(string(predicted))))
	u.wantRefusal(t, predict+"labels.csv", "has changed since mp wrote it")
	u.act(func() { must(t, os.Remove("labels.csv")) })
	u.run(t, 0, predict+"labels.csv")
	u.run(t, 0, predict+"labels.csv")

	u.run(t, 0, explainLine+" --images 1 --out sheets")
	u.act(func() { must(t, os.Link("sheets/sheet-001.png", "sheet.png")) })
	u.wantRefusal(t, "explain first sheet.png --threads 1 --method saliency --out sheets", "as sheet.png")

	u.run(t, 0, attackLine+" --shared universal --steps 1 --batch-size 2 --out shared")
	u.foreign["shared/universal.safetensors"] = scanTree("shared")["universal.safetensors"]
	u.run(t, 0, attackLine+" --shared shared/universal.safetensors --out shared")

	// A redirection, as with >>.
	log, err := os.OpenFile("log", os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o666)
	must(t, err)
	defer log.Close()
	_, err = io.WriteString(log, "Monday\n")
	must(t, err)
	u.run(t, 0, predict+fmt.Sprint("/dev/fd/", log.Fd()))
	cmdtest.WantAll(t, string(readFile(t, "log")), "Monday\nphotos/cat/00.png ")
}

// runRemovals slims and removes runs and jobs, which have files of the user's.
func (u *userTree) runRemovals(t *testing.T, cluster string) {
	var listing struct{ Results []struct{ ID string } }
	cmdtest.RunJSON(t, &listing, "runs", "results", "first")
	u.run(t, 0, "runs withdraw first "+listing.Results[0].ID)

	measure := func() (bytes int64) {
		for _, e := range scanTree(cmdtest.OnlyMatch(t, "runs/*-second/checkpoints")) {
			bytes += e.size
		}
		return bytes
	}
	want := u.run(t, 0, "predict second photos/cat/00.png --threads 1 -q")
	u.run(t, 0, "runs --slim first,second --yes")
	const models = 3.5 // the best and the last weights, the EMA, and their descriptions
	if got, model := measure(), len(readFile(t, "model.safetensors")); float64(got) > models*float64(model) {
		t.Errorf("the checkpoints of a slimmed run have %d bytes, for a model of %d", got, model)
	}
	if got := u.run(t, 0, "predict second photos/cat/00.png --threads 1 -q"); got != want {
		t.Errorf("a slimmed run predicts %q, want %q", got, want)
	}

	u.run(t, 0, "coordinator restore out/mp_coordinator_backup_FILE/newc.backup --data-dir restored --runs restored-runs")
	u.run(t, 0, "jobs remove 1 --yes "+cluster)
	u.run(t, 0, "runs --remove first,second --yes")
	u.run(t, 0, "data packs --cache worker-cache --remove unused --yes")
	u.run(t, 0, "data packs photos --remove unused --yes")
}

// checkCopiesFollowEdits adds photos, with a dry run or a run after each.
func (u *userTree) checkCopiesFollowEdits(t *testing.T) {
	first := u.measureCopies("photos")
	for i, flags := range []string{" --dry-run", " --dry-run", "", "", "", " --dry-run"} {
		var photo bytes.Buffer
		must(t, png.Encode(&photo, cmdtest.Noise(uint64(100+i))))
		u.write(t, fmt.Sprintf("photos/cat/new%d.png", i), photo.Bytes())
		u.run(t, 0, trainLine+flags)
	}
	if got := u.measureCopies("photos"); got > 2*first {
		t.Errorf("mp's copies of the dataset have grown from %d to %d bytes", first, got)
	}
}

// listOutputs returns the outputs of c, as "mp predict --out" or "mp export OUT".
func listOutputs(c *cobra.Command) (names []string) {
	for _, name := range cli.OutputFlags() {
		if f := c.Flags().Lookup(name); f != nil && f.Value.Type() == "string" {
			names = append(names, c.CommandPath()+" --"+name)
		}
	}
	if i := cli.FindOutputArgument(c); i >= 0 {
		names = append(names, c.CommandPath()+" "+strings.Fields(c.Use)[i+1])
	}
	return names
}
