package packs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"mp/data/pack"
)

// errCorruptDownload is wrapped if a download does not match its checksums, because a peer or the
// object store served a corrupt file.
var errCorruptDownload = errors.New("the copy that was downloaded is damaged")

// isVerified reports whether the checksums of all packs have been verified.
func (d *openedDataset) isVerified() bool {
	return !slices.ContainsFunc(d.Packs(), func(p *pack.Pack) bool { return !p.Checked() })
}

// verify checks each pack that is not verified yet against its checksums. Data loaders verify only
// the images that they read, but class weights and balanced sampling depend on all labels.
func (d *openedDataset) verify(ctx context.Context, cache *Cache) error {
	var failures []error
	for _, p := range d.Packs() {
		if !p.Checked() {
			failures = append(failures, cache.verifyOnce(ctx, p, p.CheckAll))
		}
	}
	return errors.Join(failures...)
}

// findCorruption returns the first checksum error that verify or a data loader has found in d, or
// nil.
func findCorruption(d pack.Dataset) error {
	for _, p := range d.Packs() {
		if err := p.Damage(); err != nil {
			return err
		}
	}
	return nil
}

// removeCorrupt removes the cached files of d's corrupt packs. Other workers that have them open
// detect the corruption themselves.
func (c *Cache) removeCorrupt(d *openedDataset) {
	for _, p := range d.Packs() {
		if p.Damage() != nil {
			receipt, _ := c.locateReceipt(p)
			os.Remove(receipt)
		}
		inCache := filepath.Dir(filepath.Dir(p.Path())) == filepath.Clean(c.Dir)
		if p.Damage() != nil && inCache && p.IsAtPath() { // IsAtPath is false if another worker has already replaced the file
			_ = os.Remove(p.Path()) // on failure, the next download overwrites it
		}
	}
}

// fetchFromSingleSource downloads a dataset after a download that combined several sources was
// corrupt. It tries each peer (a worker or coordinator) alone, and then the object store alone, and
// stops at the first that has the dataset and whose copy is not corrupt. It returns the dataset's
// cache directory, which is not evicted until release is called. If only corrupt copies exist, the
// error wraps errCorruptDownload.
func (c Config) fetchFromSingleSource(ctx context.Context) (folder string, release func(), err error) {
	peers, _ := c.Peers(ctx) // without peers, the object store may still have it
	var corruptPeers []string
	for _, p := range peers {
		single := c
		// Stored (a dataset in the object store) and Catalog (the search for one) would add a
		// second source.
		single.Peers = fixedPeers(p)
		single.Stored = nil
		single.Catalog = nil
		if c.Stored != nil {
			// Ask the peer for the packs that the object store has.
			single.WantedHashes = c.Stored.describe().hashes()
		}
		if folder, release, err = single.fetchFromAllSources(ctx); errors.Is(err, errCorruptDownload) {
			corruptPeers = append(corruptPeers, p.Address)
		} else if !errors.Is(err, errNoSource) {
			return folder, release, err
		}
	}
	// Finally, try the object store without any peer.
	c.Peers = fixedPeers()
	if folder, release, err = c.fetchFromAllSources(ctx); errors.Is(err, errNoSource) && len(corruptPeers) > 0 {
		err = fmt.Errorf("%w, from %v; otherwise, %w", errCorruptDownload, corruptPeers, err)
	}
	return folder, release, err
}

// fixedPeers returns a Config.Peers function that always returns peers.
func fixedPeers(peers ...Peer) func(context.Context) ([]Peer, error) {
	return func(context.Context) ([]Peer, error) { return peers, nil }
}
