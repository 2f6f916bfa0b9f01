package sharding

import (
	"math"
	"slices"
	"testing"
)

// countUtilization deals a batch out image by image.
func countUtilization(s Split, workers int) float64 {
	images := make([]int, workers)
	for shard := range s.Shards {
		for range s.Batch*(shard+1)/s.Shards - s.Batch*shard/s.Shards {
			images[shard*workers/s.Shards]++
		}
	}
	return float64(s.Batch) / float64(workers*slices.Max(images))
}

func TestAnyNumberOfGPUsIsBusy(t *testing.T) {
	check := func(gpus, batch int) {
		s := Split{Batch: batch, Shards: ForGPUs(gpus, batch)}
		if got, counted := s.Utilization(gpus), countUtilization(s, gpus); got < 0.95 || got != counted {
			t.Errorf("%+v on %d GPUs: got %.3f and counted %.3f, want at least 0.95", s, gpus, got, counted)
		}
	}
	for _, gpus := range []int{3, 6, 24, 48} {
		check(gpus, 512)
	}
	for gpus := 1; gpus <= 64; gpus++ {
		for batch := 19 * gpus; batch <= 2048; batch += 97 {
			check(gpus, batch)
		}
	}
}

func TestReshardingKeepsRemainingGPUsBusy(t *testing.T) {
	for _, s := range []Split{{256, 8}, {512, 8}, {1024, 64}, {4096, 64}} {
		left := s.Shards - 1
		if fixed := s.Utilization(left); fixed > 0.58 {
			t.Errorf("%+v on %d GPUs: got %.3f with fixed shards, want about half", s, left, fixed)
		}
		if got := countUtilization(Split{s.Batch, s.Reshard(left)}, left); got < 0.95 {
			t.Errorf("%+v on %d GPUs: got %.3f, want at least 0.95", s, left, got)
		}
	}
}

func TestReshard(t *testing.T) {
	for _, c := range []struct{ shards, workers, want int }{
		{8, 7, 7}, {8, 6, 6}, {8, 5, 10}, {8, 4, 8}, {8, 3, 9}, {8, 1, 8}, {8, 12, 12}, {1, 5, 5}, {64, 7, 63}, {8, 500, 128},
	} {
		if got := (Split{256, c.shards}).Reshard(c.workers); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestForCPUs(t *testing.T) {
	for _, c := range []struct{ workers, batch, want int }{
		{1, 256, 4}, {4, 256, 4}, {5, 256, 5}, {8, 256, 8}, {9, 96, 9}, {3, 2, 2}, {5, 7, 5}, {5, 1<<30 - 35, 5},
	} {
		if got := ForCPUs(c.workers, c.batch); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestChanges(t *testing.T) {
	all := Changes{{10, 7}, {20, 9}}
	for step, want := range map[int]int{0: 8, 9: 8, 10: 7, 19: 7, 20: 9} {
		if got := all.At(step, 8); got != want {
			t.Errorf("after %d steps: got %d shards, want %d", step, got, want)
		}
	}
	for text, want := range map[string]int{"none": 10, "7@10": 20, "6@10": 10, "7@10,9@15": 15, "7@10,9@20": math.MaxInt} {
		other, err := ParseChanges(text)
		if got := all.FirstDifference(other); err != nil || got != want {
			t.Errorf("first difference from %s: got %d, %v; want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"7", "0@5", "7@0", "7@5,6@5", "7@5,", "70000@1"} {
		if _, err := ParseChanges(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

func FuzzChangesRoundTrip(f *testing.F) {
	f.Add("7@1200, 8@5000")
	f.Fuzz(func(t *testing.T, text string) {
		want, _ := ParseChanges(text)
		if got, err := ParseChanges(want.String()); err != nil || !slices.Equal(got, want) {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
	})
}
