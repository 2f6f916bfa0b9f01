package membership

import (
	"fmt"
	"testing"
)

func TestReshardingChoosesAMultipleOfTheWorkers(t *testing.T) {
	for _, c := range []struct{ shards, workers, want int }{
		{64, 200, 200},
		{120, 32, 128},
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			spec := fmt.Appendf(nil, `{"shards":%d}`, c.shards)
			r := resharder{shardOptions: parseShardOptions(spec), workers: c.workers}
			var j Job
			j.Plan.Batch = 8192
			if got := r.findFasterShards(&j); got != c.want {
				t.Errorf("got %d shards, want %d", got, c.want)
			}
		})
	}
}
