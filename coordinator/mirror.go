package coordinator

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/protocol/client"
	"mp/internal/protocol/mppb"
	"mp/internal/transfer"
)

// mirror reconciles this node's disk with the replicated state. A run file is recorded when the state has its size,
// checksum and replicas. The mirror fetches missing recorded files from peers (other coordinators), and deletes
// pruned checkpoints and the runs of removed jobs. A pruned checkpoint is an old one that the state no longer
// lists.
type mirror struct {
	c *Coordinator

	// Semaphores of capacity 1 that serialize fetches. Packs have their own, so that a large pack
	// delays no checkpoint.
	runsSem, packsSem chan struct{}

	mu        sync.Mutex
	localSums map[string]string    // SHA-256 of each complete local file, by files.Key
	pruned    []prunedFile         // queued for deletion
	retryAt   map[string]time.Time // earliest next attempt, by files.Key
}

type prunedFile struct{ job, path string }

// reconcileInterval is the minimum time between comparisons of the recorded files with the disk.
const reconcileInterval = 100 * time.Millisecond

func newMirror(c *Coordinator) *mirror {
	return &mirror{
		c: c, runsSem: make(chan struct{}, 1), packsSem: make(chan struct{}, 1), localSums: map[string]string{},
		retryAt: map[string]time.Time{},
	}
}

// semaphoreFor returns the semaphore that guards a file: one for packs, one for all others.
func (m *mirror) semaphoreFor(path string) chan struct{} {
	if files.IsDataset(path) {
		return m.packsSem
	}
	return m.runsSem
}

// shouldReplicate reports whether every node should have a recorded file. The packs of a job that has ended may be evicted.
func shouldReplicate(j *membership.Job, f membership.FileState) bool {
	return !files.IsDataset(f.Path) || !j.State.Ended()
}

// markPresent remembers that this node has a complete copy of f.
func (m *mirror) markPresent(directory string, f membership.FileState) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.localSums[files.Key(directory, f.Path)] = f.SHA256
	delete(m.retryAt, files.Key(directory, f.Path))
}

// withLock runs change, which replaces a local file and records it, while no fetch of that
// kind of file is running.
func (m *mirror) withLock(ctx context.Context, path string, change func() error) error {
	select {
	case m.semaphoreFor(path) <- struct{}{}:
		defer func() { <-m.semaphoreFor(path) }()
		return change()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// forget drops what is known about a local file, so that it is verified or fetched again.
func (m *mirror) forget(directory, path string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.localSums, files.Key(directory, path))
}

// forgetRun is forget for all files of a run directory.
func (m *mirror) forgetRun(directory string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.localSums, func(path, _ string) bool { return strings.HasPrefix(path, directory+"/") })
}

// has reports whether a complete local copy of a recorded file is known.
func (m *mirror) has(directory string, f membership.FileState) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return f.Path != "" && m.localSums[files.Key(directory, f.Path)] == f.SHA256
}

// scheduleRemoval queues pruned files for deletion. The state machine calls it.
func (m *mirror) scheduleRemoval(job string, paths []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range paths {
		m.pruned = append(m.pruned, prunedFile{job, p})
	}
}

// missingFile is a recorded file that a node is not known to have.
type missingFile struct {
	job, directory string
	file           membership.FileState
}

// run reconciles the disk until ctx is done.
func (m *mirror) run(ctx context.Context) {
	var packs sync.WaitGroup
	packs.Go(func() { m.reconcile(ctx, m.packsSem, func() {}) })
	m.reconcile(ctx, m.runsSem, func() {
		m.removePruned()
		if err := m.removeRuns(ctx); err != nil && ctx.Err() == nil {
			m.c.log.Warn("the run directory of a removed job was not deleted", "error", err)
		}
	})
	packs.Wait()
}

// reconcile calls clean and fetches the missing files guarded by sem whenever the state changes,
// and a second after a failed fetch, until ctx is done.
func (m *mirror) reconcile(ctx context.Context, sem chan struct{}, clean func()) {
	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		changed := m.c.fsm.nextChange()
		clean()
		next := time.Hour
		for _, w := range m.missingFiles() {
			if ctx.Err() != nil {
				return
			}
			if m.semaphoreFor(w.file.Path) != sem {
				continue
			}
			if err := m.ensureLocal(ctx, w.job, w.directory, w.file); err != nil && ctx.Err() == nil {
				m.scheduleRetry(w, err)
				next = time.Second
			}
		}
		pause.Reset(next)
		select {
		case <-changed:
		case <-pause.C:
		case <-ctx.Done():
			return
		}
		pause.Reset(reconcileInterval)
		select {
		case <-pause.C:
		case <-ctx.Done():
			return
		}
	}
}

// scheduleRetry logs a failed fetch and delays the next attempt by a second.
func (m *mirror) scheduleRetry(w missingFile, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	key := files.Key(w.directory, w.file.Path)
	logf := m.c.log.Debug
	if _, retried := m.retryAt[key]; !retried {
		logf = m.c.log.Warn
	}
	m.retryAt[key] = time.Now().Add(time.Second)
	logf("cannot replicate a run file from another coordinator; retrying", "job", w.job, "path", w.file.Path, "error", err)
}

// missingFiles lists the files to fetch, except for those whose retry is not due yet. Checkpoint
// manifests follow the other files, and pointers come last, after the checkpoints that they refer
// to.
func (m *mirror) missingFiles() []missingFile {
	var missing, pointers []missingFile
	m.c.fsm.read(func(s *membership.State) {
		m.mu.Lock()
		defer m.mu.Unlock()
		for _, j := range s.Jobs {
			for _, f := range j.Files {
				key := files.Key(j.Directory, f.Path)
				needed := len(f.Nodes) > 0 && shouldReplicate(j, f) && m.localSums[key] != f.SHA256
				if !needed || time.Now().Before(m.retryAt[key]) {
					continue
				}
				switch {
				case isPointer(f.Path):
					pointers = append(pointers, missingFile{j.ID, j.Directory, f})
				default:
					missing = append(missing, missingFile{j.ID, j.Directory, f})
				}
			}
		}
	})
	// A manifest.json completes its checkpoint, so it follows the other files.
	var out, manifests []missingFile
	for _, w := range missing {
		if files.IsManifest(w.file.Path) {
			manifests = append(manifests, w)
		} else {
			out = append(out, w)
		}
	}
	return append(append(out, manifests...), pointers...)
}

// removePruned deletes the checkpoints queued by scheduleRemoval.
func (m *mirror) removePruned() {
	m.mu.Lock()
	all := m.pruned
	m.pruned = nil
	m.mu.Unlock()
	done := map[string]bool{}
	for _, d := range all {
		directory := ""
		m.c.fsm.read(func(s *membership.State) {
			if j := s.Job(d.job); j != nil {
				directory = j.Directory
			}
		})
		name := files.CheckpointOf(d.path)
		if directory == "" || name == "" {
			continue
		}
		m.forget(directory, d.path)
		if done[directory+"/"+name] {
			continue
		}
		done[directory+"/"+name] = true
		if err := m.c.files.RemoveCheckpoint(directory, name); err != nil {
			m.c.log.Warn("cannot remove an old checkpoint", "checkpoint", name, "directory", directory, "error", err)
		}
	}
}

// removedKey is the key, in raft's stable store (Coordinator.logs), of the log index up to which
// this node has deleted runs. The log is reapplied at every start, and a user may have restored a
// directory by then.
const removedKey = "RunsRemoved"

// removeRuns deletes the directories of jobs that were removed. It tries each once.
func (m *mirror) removeRuns(ctx context.Context) (failed error) {
	done, _ := m.c.logs.GetUint64([]byte(removedKey)) // before the first removal there is no such key
	var due []membership.Removal
	m.c.fsm.read(func(s *membership.State) { due = s.RemovedAfter(done) })
	for _, r := range due {
		err := m.withLock(ctx, "", func() error {
			m.forgetRun(r.Directory)
			failed = errors.Join(failed, m.c.files.RemoveRun(r.Directory))
			return m.c.logs.SetUint64([]byte(removedKey), r.Index)
		})
		if err != nil {
			return err
		}
	}
	return failed
}

// ensureLocal verifies the local copy of a recorded file, or fetches the file from a peer. It does
// nothing if f is no longer the recorded version.
func (m *mirror) ensureLocal(ctx context.Context, job, directory string, f membership.FileState) error {
	return m.withLock(ctx, f.Path, func() error { return m.ensureLocalLocked(ctx, job, directory, f) })
}

// ensureLocalLocked is ensureLocal for a caller that holds the file's semaphore.
func (m *mirror) ensureLocalLocked(ctx context.Context, job, directory string, f membership.FileState) error {
	// f may be outdated. A replacement holds the semaphore until it is recorded, so the state is
	// current here.
	current, err := m.c.findFile(job, f.Path)
	if err != nil || current.record.SHA256 != f.SHA256 || m.has(directory, f) {
		return err
	}
	size, sum, err := m.c.files.Digest(directory, f.Path)
	if err == nil && uint64(size) == f.Size && sum == f.SHA256 {
		m.markPresent(directory, f)
		return nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return m.c.fileError(f.Path, err)
	}
	// Never move a pointer back: the leader had lost these checkpoints, and the job is computing
	// them again.
	if isPointer(f.Path) && m.c.hasNewerCheckpoints(job) {
		m.markPresent(directory, f)
		return nil
	}
	isMutable := files.CheckpointOf(f.Path) == "" && !isPointer(f.Path) && !files.IsDataset(f.Path)
	if err == nil && isMutable && slices.Contains(f.Nodes, m.c.cfg.ID) {
		// A local writer, such as a metrics sink, has appended to it. The leader will record the newer version.
		return status.Errorf(codes.Unavailable, "%s has changed on coordinator %s", f.Path, m.c.cfg.ID)
	}
	err = status.Errorf(codes.Unavailable, "%s of %s is not on any running coordinator; start one of %v", f.Path, job, f.Nodes)
	for _, p := range m.c.peers() {
		if p.ID == m.c.cfg.ID {
			continue
		}
		if e := m.fetch(ctx, p, job, directory, f); e == nil {
			m.markPresent(directory, f)
			return nil
		} else if status.Code(e) != codes.NotFound && status.Code(e) != codes.Unavailable {
			err = e
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return err
}

// fetch copies a file from one peer. An interrupted download is kept and resumed.
func (m *mirror) fetch(ctx context.Context, from Peer, job, directory string, f membership.FileState) error {
	conn, err := m.c.peerConn(from)
	if err != nil {
		return err
	}
	want := files.Descriptor{Path: f.Path, Size: int64(f.Size), SHA256: f.SHA256}
	offset := int64(0)
	if old, have := m.c.files.Partial(directory, f.Path); old == want {
		offset = have
	}
	if name := files.CheckpointOf(f.Path); name != "" && m.c.files.HasCheckpoint(directory, name) {
		// The local checkpoint is complete but differs from the recorded one: it is corrupt, or left from
		// an unrecorded upload.
		if err := m.c.files.RemoveCheckpoint(directory, name); err != nil {
			return err
		}
	}
	if err := m.c.evictForPacks(f); err != nil { // if f is a pack, delete unused ones to make room
		return err
	}
	upload, err := m.c.files.StartUpload(directory, want, offset)
	if err != nil {
		return m.c.fileError(f.Path, err)
	}
	// Use an idle timeout, so that a dead peer is skipped but a slow one is not.
	ctx, cancel := transfer.WithIdleTimeout(ctx, 5*m.c.cfg.FailAfter)
	defer cancel()
	name := &mppb.FileName{Job: job, Path: f.Path, Offset: uint64(offset)}
	err = client.Fetch(m.c.withNodeMetadata(ctx), mppb.NewClusterClient(conn), name, client.Receiver{
		Start: func(s *mppb.FileState) error {
			if s.Sha256 != f.SHA256 {
				return status.Errorf(codes.NotFound, "coordinator %s has a different version of %s", from.ID, f.Path)
			}
			return nil
		},
		Write: upload.Write,
	})
	if status.Code(err) == codes.Unknown { // a disk error or corrupt data
		upload.Abort()
		return m.c.fileError(f.Path, err)
	}
	if err != nil {
		upload.Suspend()
		return err
	}
	if err := upload.Commit(); err != nil {
		return m.c.fileError(f.Path, err)
	}
	return nil
}

// withNodeMetadata adds the metadata that identifies outgoing calls as a coordinator's.
func (c *Coordinator) withNodeMetadata(ctx context.Context) context.Context {
	ctx = metadata.AppendToOutgoingContext(ctx, nodeKey, c.cfg.ID)
	if c.cfg.Token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, client.TokenKey, c.cfg.Token)
	}
	return ctx
}

// peerConn returns the connection for calls to another coordinator.
func (c *Coordinator) peerConn(p Peer) (*grpc.ClientConn, error) {
	c.connsMu.Lock()
	defer c.connsMu.Unlock()
	if conn := c.conns[p]; conn != nil {
		return conn, nil
	}
	conn, err := client.Connect(client.ClientConfig{FailAfter: c.cfg.FailAfter, Dial: c.cfg.hooks.dial}, p.Address)
	if err == nil {
		c.conns[p] = conn
	}
	return conn, err
}
