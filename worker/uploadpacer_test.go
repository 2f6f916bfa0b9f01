package worker

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestUploadUsesTheIdleTimeOfTheLink(t *testing.T) {
	const chunk = 1 << 20
	saturated := linkUse{sumBytes: 20 * chunk, busy: time.Second, step: time.Second}
	halfIdle := linkUse{sumBytes: 4 * chunk, busy: time.Second / 2, step: time.Second}
	for name, c := range map[string]struct {
		use       linkUse
		steps     int
		releaseAt int // after this many steps; 0: never
		chunks    int // after the unpaced one
		want      time.Duration
	}{
		"half idle":         {use: halfIdle, steps: 100, chunks: 12, want: 3 * time.Second},
		"saturated":         {use: saturated, steps: 100, chunks: 12, want: 12 * time.Second},
		"too slow":          {use: saturated, steps: 100, chunks: 1000, want: maxPacedTime},
		"steps stop":        {use: saturated, steps: 3, chunks: 1000, want: 5 * time.Second},
		"the job waits":     {use: saturated, steps: 100, releaseAt: 2, chunks: 1000, want: 2 * time.Second},
		"small checkpoints": {use: saturated, steps: 100},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newUploadPacer()
				p.endStep(c.use)
				p.startCheckpoint()
				start := time.Now()
				var took time.Duration
				go func() {
					for range 1 + c.chunks {
						if err := p.wait(t.Context(), chunk); err != nil {
							t.Error(err)
						}
					}
					took = time.Since(start)
				}()
				for step := 1; step <= c.steps; step++ {
					time.Sleep(c.use.step)
					p.endStep(c.use)
					if step == c.releaseAt {
						p.release()
					}
				}
				time.Sleep(time.Hour)
				synctest.Wait()
				if took != c.want {
					t.Errorf("the upload took %s, want %s", took, c.want)
				}
			})
		})
	}
}
