package runfiles

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"

	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/metrics"
)

// readOutline returns the metrics.Outline of the log p, if the caller accepts one and this node's copy is current.
func (svc *Service) readOutline(ctx context.Context, f fileLookup, p string) ([]byte, bool) {
	if !client.AcceptsOutline(ctx) || !isLog(p) {
		return nil, false
	}
	isGrowing := f.record.Path == ""
	if isGrowing && svc.preferLeader(ctx) != nil {
		return nil, false
	}
	file, size, err := svc.files.Open(f.directory, p)
	if err != nil {
		return nil, false
	}
	defer file.Close()
	outline, err := metrics.Outline(file)
	return outline, err == nil && uint64(size) >= f.record.Size
}

// sendOutline streams an outline as if it were the named file.
func (svc *Service) sendOutline(stream mppb.Cluster_GetFileServer, name *mppb.FileName, outline []byte) error {
	state := &mppb.FileState{Job: name.Job, Path: name.Path, Size: uint64(len(outline)), Sha256: fmt.Sprintf("%x", sha256.Sum256(outline))}
	return svc.sendChunks(stream, state, bytes.NewReader(outline), int64(min(name.Offset, state.Size)))
}
