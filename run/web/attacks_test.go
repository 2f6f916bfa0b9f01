//go:build !race

package web

import (
	"bytes"
	"encoding/json"
	"fmt"
	"image"
	"image/png"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/internal/rundir"
	"mp/run/checkpoint"
	"mp/run/result"
	"mp/test/browser"
)

// recordCurve records pgd at 2/255 with a warning, an example whose tiles have the levels 10, 20 and 30, and a curve over steps.
func recordCurve(t *testing.T, dir string) {
	header, err := checkpoint.ReadHeader(os.DirFS(dir), checkpoint.WeightsBest)
	mustSucceed(t, err)
	row := func(steps, top1 int, warnings string) json.RawMessage {
		return fmt.Appendf(nil, `{"attack":"pgd","norm":"linf","unit":"pixel","eps":%v,"steps":%d,"images":100,"clean_top1":80,
			"top1":%d,"robust_top1":%[3]d,"warnings":[%s],"settings":
			{"goal":"untargeted","checkpoint_sha256":"w","split":"test","images_sha256":"i","weights":"best","size":32}}`, 2./255, steps, top1, warnings)
	}
	var strip bytes.Buffer
	mustSucceed(t, png.Encode(&strip, &image.Gray{Pix: []byte{10, 20, 30}, Stride: 1, Rect: image.Rect(0, 0, 1, 3)}))

	record := result.Record{
		Time:       testStart(),
		Weights:    checkpoint.WeightsBest,
		Checkpoint: header.ID,
		Attacks: []result.RecordedAttack{{
			Row:      row(10, 60, `"zero gradients: <b>3</b>"`),
			Clean:    result.NewImageSet(100, func(i int) bool { return i < 80 }),
			Attacked: result.NewImageSet(100, func(i int) bool { return i < 60 || i >= 90 }),
		}},
		Curve: []json.RawMessage{row(1, 75, `"eps out of reach: short"`), row(20, 58, "")},
		Pictures: []result.Picture{{
			Name: "pgd", Tag: result.TagExamples, PNG: strip.Bytes(),
			Examples: []result.Example{{Image: "1.png", Before: "<i>cat", After: "dog", Rounded: "dog", Gain: "x 64"}},
		}},
	}
	mustSucceed(t, record.Write(dir))
}

func TestAttacksAreDrawn(t *testing.T) {
	runs := t.TempDir()
	query := ""
	for i := range 8 {
		dir := filepath.Join(runs, fmt.Sprint("run", i))
		writeFinishedRun(t, dir, fmt.Sprint("seed: ", i))
		mustSucceed(t, os.Mkdir(filepath.Join(dir, rundir.ClusterFolder), 0o755))
		if i < 7 {
			recordAttack(t, dir, "apgd-ce", 8, 40+i)
		}
		query += fmt.Sprint("&run=run", i)
	}
	recordAttack(t, filepath.Join(runs, "run0"), "apgd-ce", 16, 20)
	recordCurve(t, filepath.Join(runs, "run0"))
	_, h := serve(t, Config{Runs: runs})
	b := browser.Open(t)

	t.Run("run", func(t *testing.T) {
		p := browser.Visit(t, b, h.URL+"/runs/run0#attacks", browser.Phone(false))
		waitForTexts(p, ".worst-case h3", strings.ReplaceAll("linf 16/255#|linf 2/255#|linf 8/255#", "#", " at 32 px on 100 test images of the dataset, best weights"))
		waitForTexts(p, ".worst-case:nth-child(2) :is(small, .note)", "95 % interval 49.7–69.7|95 % interval 70.8–87.3|Warning: pgd: zero gradients: <b>3</b>")
		waitForTexts(p, "#attack-charts :is(h3, .u-value)", "Accuracy against eps|last point|20.0|Accuracy against steps|last point|58.0")
		waitForTexts(p, "#attack-charts .note", "Warning: pgd at steps 1: eps out of reach: short|Warning: pgd at steps 10: zero gradients: <b>3</b>")
		waitForTexts(p, "#example-images bdi:is(figcaption *)", "<i>cat|dog")
		p.WaitFor("each tile is cropped", `[...document.querySelectorAll('#example-images canvas')]
			.map(c => c.getContext('2d').getImageData(0, 0, 1, 1).data[0]).join() === '10,20,30'`)
		checkAccessibility(t, p, "attacks")
	})
	t.Run("local run", func(t *testing.T) {
		p := browser.Visit(t, b, h.URL+"/runs/run7#attacks", browser.Desktop(false))
		waitForTexts(p, "#attacks-none code", "mp attack RUN")
		waitForTexts(p, ".tabs a", "Learning|Results|Attacks|Workers|Configuration")
	})
	t.Run("compare", func(t *testing.T) {
		p := browser.Visit(t, b, h.URL+"/compare?"+query, browser.Desktop(false))
		waitForTexts(p, "#tradeoff-rows td:nth-child(3)", "46.0|45.0|44.0|43.0|42.0|41.0|40.0")
		p.WaitFor("each attacked run is a point", "document.querySelectorAll('#tradeoff-plot circle').length === 7")
		p.WaitFor("the other is named", "document.getElementById('tradeoff-note').innerText.endsWith(': run7.')")
		p.WaitFor("nothing is about clusters", "!/Goodput|Faults/.test(document.body.innerText)")

		p.Click("#curve-choice summary")
		p.Click("#curve-boxes [value=learning_rate]")
		waitForTexts(p, "#charts .chart:last-child h3", "Learning rate, by step")
		checkAccessibility(t, p, "attacks-compare")
	})
}
