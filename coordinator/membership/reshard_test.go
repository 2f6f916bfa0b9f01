package membership

import (
	"fmt"
	"testing"
)

func TestReshardingRespectsNarrowSums(t *testing.T) {
	for _, c := range []struct{ bits, shards, workers, want int }{
		{32, 64, 200, 200},
		{16, 64, 200, 127},
		{32, 120, 32, 128},
		{8, 120, 32, 96},
		{16, 120, 64, 127}, // 64 shards might not fit the memory
		{16, 127, 200, 0},
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			spec := fmt.Appendf(nil, `{"shards":%d,"sum-bits":%d}`, c.shards, c.bits)
			r := resharder{shardOptions: parseShardOptions(spec), workers: c.workers}
			var j Job
			j.Plan.Batch = 8192
			if got := r.findFasterShards(&j); got != c.want {
				t.Errorf("got %d shards, want %d", got, c.want)
			}
		})
	}
}
