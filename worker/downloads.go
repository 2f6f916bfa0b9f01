package worker

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"

	"mp/internal/transfer"
	"mp/protocol/mppb"
)

// downloads verifies downloaded files a second time, after they were read. The first checksum covers only the
// transfer, and a disk that then alters an exported network would change the weights unnoticed.
// It is not safe for concurrent use.
type downloads struct {
	dir     string
	pending map[string]*mppb.FileState // not yet verified, by local path
	damage  error                      // the first that was found since takeDamage
}

func newDownloads(scratch string) *downloads {
	return &downloads{dir: filepath.Join(scratch, downloadsDir), pending: map[string]*mppb.FileState{}}
}

// verifyPending compares the files with their checksums. Call it after they were read and before they are deleted.
func (d *downloads) verifyPending() {
	for local, want := range d.pending {
		if !hasChecksum(local, want.Sha256) {
			cause := fmt.Errorf("%s of %s was damaged after its download", want.Path, want.Job)
			d.damage = cmp.Or[error](d.damage, &diskError{error: cause, dir: d.dir, bytes: want.Size})
		}
	}
	clear(d.pending)
}

// takeDamage returns a *diskError if a file that was downloaded since the last call is damaged.
func (d *downloads) takeDamage() (damage error) {
	d.verifyPending()
	damage = d.damage
	d.damage = nil
	return damage
}

func hasChecksum(path, want string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	_, got, err := transfer.Sum(context.Background(), f) // The replica outlives its view, so a cancellation must not skip this.
	return err == nil && got == want
}

// checkDownloads closes the replica and returns a *diskError if it may have read a damaged file.
func (e *engine) checkDownloads() error {
	if e.downloads == nil {
		return nil
	}
	damage := e.downloads.takeDamage()
	if damage != nil {
		e.closeReplica()
	}
	return damage
}
