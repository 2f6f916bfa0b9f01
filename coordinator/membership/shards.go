package membership

// FewShards is the number of shards for up to as many workers: one number, so that a run gives the same bits however many
// there are.
const FewShards = 4

// maxShards is the greatest number that a job may have.
const maxShards = 1 << 16

// ShardsFor is the number of shards for n workers: FewShards, or for more workers the least number that gives each one
// and cuts the batch evenly.
func ShardsFor(n, batch int) int { return FewestShards(max(n, FewShards), batch) }

// FewestShards is the least number of shards that gives each of n workers one and splits the batch evenly.
func FewestShards(n, batch int) int {
	for i := n; i <= min(batch, maxShards); i++ {
		if batch%i == 0 {
			return i
		}
	}
	return n // more workers than images
}
