package train_test

import (
	"bytes"
	"encoding/json"
	"image/png"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"mp/data/augment"
	"mp/data/preview"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/testjob"
	"mp/worker/train"
)

// Noise compresses worst, so it is the hardest case for the size limit.
func TestSampleSheetsFitInOneMessage(t *testing.T) {
	t.Parallel()
	noise := rand.New(rand.NewPCG(1, 2))
	for _, c := range []struct{ side, tilesPerImage int }{{128, 3}, {256, 2}} {
		s := preview.Sheet{Title: "t", Columns: 2 * c.tilesPerImage, Zoom: 1}
		for range train.SampleImages * c.tilesPerImage {
			tile := preview.Tile{Pixels: make([]byte, 3*c.side*c.side), Size: c.side}
			for i := range tile.Pixels {
				tile.Pixels[i] = byte(noise.Uint32())
			}
			s.Tiles = append(s.Tiles, tile)
		}
		text, err := train.EncodeSheet(s, c.tilesPerImage, metrics.MaxSampleImageBytes)
		if err != nil {
			t.Fatal(err)
		}
		m, err := png.Decode(bytes.NewReader(text))
		if err != nil || len(text) > metrics.MaxSampleImageBytes || m.Bounds().Dy() < c.side {
			t.Errorf("%d pixels, %d tiles per image: %d bytes, %v", c.side, c.tilesPerImage, len(text), err)
		}
		event, err := json.Marshal(metrics.Event{Kind: metrics.KindSampleImage, SampleImage: &metrics.SampleImage{Caption: strings.Repeat("c", 300), PNG: make([]byte, metrics.MaxSampleImageBytes)}})
		if err != nil || len(event) > 1_000_000 {
			t.Errorf("the event of the largest picture has %d bytes, %v; NATS allows 1 MiB including headers", len(event), err)
		}
	}
	tile := preview.Tile{Pixels: make([]byte, 3*8*8), Size: 8}
	if _, err := train.EncodeSheet(preview.Sheet{Tiles: []preview.Tile{tile, tile}}, 1, 10); err == nil || !strings.Contains(err.Error(), "of one image") {
		t.Errorf("no picture fits: got %v, want an error about one image", err)
	}
}

// BenchmarkSamples compares the cost of an epoch's sample images with that of validating 100
// images, for SimpleNet at 128 px.
func BenchmarkSamples(b *testing.B) {
	p := testjob.Images(b)
	for _, strategy := range []string{job.AdversarialNone, job.AdversarialFGSMRS} {
		b.Run(strategy, func(b *testing.B) {
			s := testjob.Short(b, job.ModelSimpleNet, 1)
			s.ImageSize = "128"
			if strategy != job.AdversarialNone {
				s = testjob.Adversarial(b, s, strategy)
			}
			r := newReplica(b, s, p)
			r.State.Position.Epoch = 1
			images, err := train.NewEvalLoader(p[1], train.EvalLoaderConfig{BatchSize: 10, View: augment.EvalTransform{Input: r.Job.Input}, ChannelsLast: s.ChannelsLast})
			if err != nil {
				b.Fatal(err)
			}
			defer images.Close()
			batch, err := images.Next(b.Context())
			if err != nil {
				b.Fatal(err)
			}
			var computed, rendered, validated time.Duration
			for b.Loop() {
				at := time.Now()
				found, err := train.ComputeSamples(b.Context(), r.State)
				if err != nil {
					b.Fatal(err)
				}
				computed += time.Since(at)
				at = time.Now()
				if _, err := found.Render(); err != nil {
					b.Fatal(err)
				}
				rendered += time.Since(at)
				at = time.Now()
				for range 10 {
					if _, err := r.Validator.Passes()[0].Eval(b.Context(), batch); err != nil {
						b.Fatal(err)
					}
				}
				validated += time.Since(at)
			}
			for name, took := range map[string]time.Duration{"compute-ms": computed, "render-ms": rendered, "100images-ms": validated} {
				b.ReportMetric(float64(took.Milliseconds())/float64(b.N), name)
			}
		})
	}
}
