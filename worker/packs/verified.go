package packs

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mp/data/pack"
	"mp/internal/atomicfile"
	"mp/internal/fspath"
	"mp/internal/perm"
	"mp/internal/transfer"
)

// verifiedFolder, in a cache, has a receipt for each large pack that was verified on this machine: a
// line with pack.FileVersion, and then the pack's path.
const verifiedFolder = ".verified"

// receiptPollInterval is the time between attempts to lock a receipt.
const receiptPollInterval = 100 * time.Millisecond

// locateReceipt returns the path of p's receipt, and the real path that p has after its download.
func (c *Cache) locateReceipt(p *pack.Pack) (receipt, packPath string) {
	packPath, _ = filepath.Abs(p.Path())
	if resolved, err := filepath.EvalSymlinks(packPath); err == nil {
		packPath = resolved
	}
	packPath = strings.TrimSuffix(packPath, ".part")
	return filepath.Join(c.Dir, verifiedFolder, fmt.Sprintf("%.16x", sha256.Sum256([]byte(packPath)))), packPath
}

func (c *Cache) makeVerifiedFolder() error {
	if err := os.MkdirAll(c.Dir, perm.Dir); err != nil {
		return err
	}
	return os.MkdirAll(filepath.Join(c.Dir, verifiedFolder), perm.PrivateDir)
}

// verifyOnce calls verify, unless a worker with this cache has verified the same version of p's file.
// It waits for one that is doing so.
func (c *Cache) verifyOnce(ctx context.Context, p *pack.Pack, verify func(context.Context) error) error {
	path, packPath := c.locateReceipt(p)
	if p.Size() <= transfer.ChunkSize || p.Damage() != nil || c.makeVerifiedFolder() != nil {
		return verify(ctx)
	}
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, perm.File)
	if err != nil {
		return verify(ctx)
	}
	defer atomicfile.CloseLocked(f)
	for errors.Is(unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK) {
		select {
		case <-time.After(receiptPollInterval):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	version, err := p.FileVersion()
	if err != nil {
		return verify(ctx) // it reports the damage
	}
	receipt := version + "\n" + packPath
	if text, _ := os.ReadFile(path); string(text) == receipt {
		p.MarkChecked()
		return nil
	}
	if err := verify(ctx); err != nil {
		return err
	}
	if f.Truncate(0) == nil {
		_, _ = f.WriteString(receipt) // without it, the pack is verified again
	}
	return nil
}

// pruneReceipts removes the receipts of packs that no longer exist.
func (c *Cache) pruneReceipts() {
	folder := filepath.Join(c.Dir, verifiedFolder)
	receipts, _ := os.ReadDir(folder)
	for _, r := range receipts {
		text, _ := os.ReadFile(filepath.Join(folder, r.Name()))
		if _, packPath, ok := strings.Cut(string(text), "\n"); ok && filepath.IsAbs(packPath) && !fspath.Exists(packPath) {
			os.Remove(filepath.Join(folder, r.Name()))
		}
	}
	os.Remove(folder) // only if it is empty
}
