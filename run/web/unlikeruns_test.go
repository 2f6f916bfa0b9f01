//go:build !race

package web

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/internal/rundir"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/run/result"
	"mp/run/stored"
	"mp/test/browser"
)

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// writeFinishedRun writes the events of writeTestRun with a complete job and a checkpoint.
func writeFinishedRun(t *testing.T, dir, options string) {
	spec, err := job.Resolve(job.File("base", []byte("data: /data/cifar10")), job.File("test", []byte("{"+options+"}")))
	mustSucceed(t, err)
	text, err := spec.YAML()
	mustSucceed(t, err)
	encoded, err := json.Marshal(spec)
	mustSucceed(t, err)

	checkpoints := filepath.Join(dir, rundir.CheckpointsFolder)
	mustSucceed(t, os.MkdirAll(checkpoints, 0o755))
	write(t, filepath.Join(dir, rundir.JobFile), string(text))
	weights := []checkpoint.Tensor{checkpoint.FromFloat32s("w", []int64{1}, []float32{1})}
	_, err = checkpoint.Write(checkpoints, "best-1", &checkpoint.State{Model: weights, Meta: checkpoint.Meta{Epoch: 2, Step: 20, Job: encoded}})
	mustSucceed(t, err)
	write(t, filepath.Join(checkpoints, checkpoint.BestFile), "best-1")

	log, err := metrics.NewJSONL(dir)
	mustSucceed(t, err)
	for _, e := range testEvents() {
		if e.Start != nil {
			e.Start.Job = encoded
			e.Start.Directory = dir
			e.Start.TrainSHA256 = spec.Data
		}
		log.Emit(e)
	}
	mustSucceed(t, log.Close())

	record, err := stored.EncodeParentRecord(spec)
	mustSucceed(t, err)
	if record != nil {
		mustSucceed(t, run.StoreInitial(dir, spec))
		write(t, filepath.Join(dir, rundir.ParentRecordPath(record)), string(record))
	}
}

// recordAttack records an attack on 100 images at eps levels/255, which the first robust ones resist.
func recordAttack(t *testing.T, dir, name string, levels float64, robust int) {
	header, err := checkpoint.ReadHeader(os.DirFS(dir), checkpoint.WeightsBest)
	mustSucceed(t, err)
	row := fmt.Sprintf(`{"attack":%q,"norm":"linf","unit":"pixel","eps":%v,"steps":100,"images":100,"settings":
		{"goal":"untargeted","checkpoint_sha256":"w","split":"test","images_sha256":"i","weights":"best","size":32}}`, name, levels/255)
	attack := result.RecordedAttack{
		Row:      json.RawMessage(row),
		Clean:    result.NewImageSet(100, func(i int) bool { return i < 80 }),
		Attacked: result.NewImageSet(100, func(i int) bool { return i < robust }),
	}
	record := result.Record{Time: testStart(), Weights: checkpoint.WeightsBest, Checkpoint: header.ID, Attacks: []result.RecordedAttack{attack}}
	mustSucceed(t, record.Write(dir))
}

// checkFitsScreen fails if a table needs scrolling, or if the page shows what no user chose.
func checkFitsScreen(t *testing.T, p *browser.Page, name string) {
	t.Helper()
	p.Screenshot(name)
	if hidden := browser.Eval[int](p, "Math.max(...[...document.querySelectorAll('section > .scroll')].map(e => e.scrollWidth - e.clientWidth))"); hidden > 0 {
		t.Errorf("%d px of a table need scrolling", hidden)
	}
	tables := browser.Eval[string](p, "[...document.querySelectorAll('section > .scroll')].map(e => e.innerText).join()")
	for _, noise := range []string{"channels-last", "c0ffee", "eJzGraph", "/cache/"} {
		if strings.Contains(tables, noise) {
			t.Errorf("a table shows %s", noise)
		}
	}
	for _, text := range p.Errors() {
		t.Error(text)
	}
}

func TestTenUnlikeRunsFitTheScreen(t *testing.T) {
	runs := t.TempDir()
	const started = "20260102-030405-"
	dir := func(name string) string { return filepath.Join(runs, started+name) }
	graph := "graph: " + strings.Repeat("eJzGraph", 200)
	for _, r := range [][2]string{
		{"baseline", "model: resnet18, epochs: 30"},
		{"course", "model: simplenet, recipe: course, conv: own, data: /data/miniplaces"},
		{"fast", "model: smallnet, recipe: fast, precision: bf16, channels-last: true"},
		{"hub", "model: vit_base_patch16_224.augreg2_in21k_ft_in1k.safetensors, recipe: finetune, data: /data/oxford-flowers, init: /cache/vit.safetensors, " +
			"pretrained: timm/vit_base_patch16_224.augreg2_in21k_ft_in1k@c0ffee0123456789c0ffee0123456789c0ffee01, " + graph},
		{"own", "model: net.safetensors, init: /cache/net.safetensors, optimizer: adamw, lr: 0.001, mixup: 0.2, " + graph + "x"},
		{"method", "model: resnet18, training-method: 'mine.py:mart', hyperparameters: beta=5, method-sha256: c0ffee"},
		{"pgd", "model: wrn-28-10, adversarial: pgd, adv-steps: 10, adv-eps: 8/255"},
		{"study--trades_adv-beta6_seed0-3fa9c1d2", "model: resnet18, adversarial: trades, adv-beta: 6"},
		{"study--trades_adv-beta6_seed1-77b0e4a5", "model: resnet18, adversarial: trades, adv-beta: 6, seed: 1"},
		{"tuned", "model: resnet18, epochs: 5, adversarial: nfgsm, init: " + dir("baseline") + "/checkpoints/best"},
	} {
		writeFinishedRun(t, dir(r[0]), "name: "+r[0]+", "+r[1])
	}
	for name, robust := range map[string]int{"pgd": 51, "study--trades_adv-beta6_seed0-3fa9c1d2": 48, "study--trades_adv-beta6_seed1-77b0e4a5": 50} {
		recordAttack(t, dir(name), "apgd-ce", 8, robust+2)
		recordAttack(t, dir(name), "apgd-t", 8, robust)
	}
	recordAttack(t, dir("pgd"), "apgd-ce", 16, 20)

	_, h := serve(t, Config{Runs: runs})
	b := browser.Open(t)
	screen := browser.Viewport{Width: 1360, Height: 900}

	t.Run("list", func(t *testing.T) {
		p := browser.Visit(t, b, h.URL+"/", screen)
		waitUntilLive(p)
		p.Click("[data-sort=robust] button")
		waitForTexts(p, "#rows .robust div:first-child", "80.00 / 51.00 %|80.00 / 50.00 %|80.00 / 48.00 %")
		checkFitsScreen(t, p, "unlike-list")
		enter(p, "search", "nfgsm")
		waitForTexts(p, "#rows .options", "--epochs 5, --adversarial nfgsm, --init "+started+"baseline at the best epoch")
	})
	t.Run("table", func(t *testing.T) {
		p := browser.Visit(t, b, h.URL+"/table", screen)
		waitForTexts(p, "#head th:nth-child(-n+6)", "runs|clean|robust|n|threat|options")
		checkFitsScreen(t, p, "unlike-table")

		p = browser.Visit(t, b, h.URL+"/table?run=study", screen)
		waitForTexts(p, "#results td", "study--trades_adv-beta6|80.00 ± 0.00|49.00 ± 1.41|2")
		p.Click("#columns [value=attack]")
		waitForTexts(p, "#results td.num", "80.00 ± 0.00|49.00 ± 1.41|51.00 ± 1.41|49.00 ± 1.41|2")
	})
	t.Run("compare", func(t *testing.T) {
		query := strings.ReplaceAll(" pgd hub own fast tuned study--trades_adv-beta6_seed0-3fa9c1d2", " ", "&run="+started)
		p := browser.Visit(t, b, h.URL+"/compare?"+query, screen)
		waitForTexts(p, "#results .robust div:first-child", "80.00 / 51.00 %|80.00 / 48.00 %")
		waitForTexts(p, "#differences tr:nth-child(-n+2) th", "data|model")
		checkFitsScreen(t, p, "unlike-compare")
	})
	t.Run("run", func(t *testing.T) {
		p := browser.Visit(t, b, h.URL+"/runs/"+started+"tuned#configuration", screen)
		waitForTexts(p, "#config div:first-child dd", started+"baseline, best epoch (init)")
	})
	t.Run("superseded", func(t *testing.T) {
		const kept = "study--trades_adv-beta6_seed0-3fa9c1d2"
		const dropped = "study--trades_adv-beta6_seed1-77b0e4a5"
		plan := result.Record{Time: testStart(), Grid: &result.GridPlan{Runs: []string{kept}}}
		mustSucceed(t, plan.Write(dir(kept)))

		p := browser.Visit(t, b, h.URL+"/table?run=study", screen)
		waitForTexts(p, "#results td.num", "80.00|48.00|1")
		waitForTexts(p, "#superseded-rows th", started+dropped)
		for _, format := range []string{"text", "markdown", "latex", "json"} {
			if _, text := get(t, h.URL+"/api/table?run=study&format="+format); !strings.Contains(text, "77b0e4a5") {
				t.Errorf("the superseded run is missing from\n%s", text)
			}
		}
	})
}
