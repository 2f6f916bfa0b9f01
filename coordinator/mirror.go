package coordinator

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/transfer"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// mirror keeps this node's disk as the log says: it fetches recorded files that are missing from nodes that have them, and
// removes checkpoints that were dropped and the runs of jobs that were removed.
type mirror struct {
	c *Coordinator

	// One fetch at a time: capacity 1. Packs have their own turn, so that a large one delays no checkpoint.
	runsTurn, packsTurn chan struct{}

	mu      sync.Mutex
	known   map[string]string // files.Key -> SHA-256 of what lies here whole
	dropped []dropped
	retry   map[string]time.Time // not before
}

type dropped struct{ job, path string }

// lookEvery bounds how often the list of files is compared with the disk.
const lookEvery = 100 * time.Millisecond

func newMirror(c *Coordinator) *mirror {
	return &mirror{c: c, runsTurn: make(chan struct{}, 1), packsTurn: make(chan struct{}, 1), known: map[string]string{}, retry: map[string]time.Time{}}
}

func (m *mirror) turn(path string) chan struct{} {
	if files.IsDataset(path) {
		return m.packsTurn
	}
	return m.runsTurn
}

// replicated reports whether every node should have a recorded file. The packs of a job that has ended may be evicted.
func replicated(j *membership.Job, f membership.FileState) bool {
	return !files.IsDataset(f.Path) || !j.State.Ended()
}

func (m *mirror) learn(directory string, f membership.FileState) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.known[files.Key(directory, f.Path)] = f.SHA256
	delete(m.retry, files.Key(directory, f.Path))
}

// replace runs change, which replaces a file here and has the new one recorded, while nothing is fetched.
func (m *mirror) replace(ctx context.Context, path string, change func() error) error {
	select {
	case m.turn(path) <- struct{}{}:
		defer func() { <-m.turn(path) }()
		return change()
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (m *mirror) forget(directory, path string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.known, files.Key(directory, path))
}

func (m *mirror) forgetRun(directory string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.known, func(path, _ string) bool { return strings.HasPrefix(path, directory+"/") })
}

// has says whether a recorded file lies here whole.
func (m *mirror) has(directory string, f membership.FileState) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return f.Path != "" && m.known[files.Key(directory, f.Path)] == f.SHA256
}

// drop removes files, later. It is called by the state machine.
func (m *mirror) drop(job string, paths []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range paths {
		m.dropped = append(m.dropped, dropped{job, p})
	}
}

// wanted is a recorded file that is not known to be here.
type wanted struct {
	job, directory string
	file           membership.FileState
}

// run works until ctx ends.
func (m *mirror) run(ctx context.Context) {
	var packs sync.WaitGroup
	packs.Go(func() { m.follow(ctx, m.packsTurn, func() {}) })
	m.follow(ctx, m.runsTurn, func() {
		m.remove()
		if err := m.removeRuns(ctx); err != nil && ctx.Err() == nil {
			m.c.log.Warn("the run directory of a removed job was not deleted", "error", err)
		}
	})
	packs.Wait()
}

// follow calls clean and fetches the missing files of a turn whenever the state changes.
func (m *mirror) follow(ctx context.Context, turn chan struct{}, clean func()) {
	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		changed := m.c.fsm.wait()
		clean()
		next := time.Hour
		for _, w := range m.missing() {
			if ctx.Err() != nil {
				return
			}
			if m.turn(w.file.Path) != turn {
				continue
			}
			if err := m.ensure(ctx, w.job, w.directory, w.file); err != nil && ctx.Err() == nil {
				m.later(w, err)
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
		pause.Reset(lookEvery)
		select {
		case <-pause.C:
		case <-ctx.Done():
			return
		}
	}
}

func (m *mirror) later(w wanted, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	key := files.Key(w.directory, w.file.Path)
	level := m.c.log.Debug
	if _, again := m.retry[key]; !again {
		level = m.c.log.Warn
	}
	m.retry[key] = time.Now().Add(time.Second)
	level("cannot replicate a run file from another coordinator; retrying", "job", w.job, "path", w.file.Path, "error", err)
}

// missing lists what to fetch: pointers last, after the checkpoints that they name.
func (m *mirror) missing() []wanted {
	var missing, pointers []wanted
	m.c.fsm.read(func(s *membership.State) {
		m.mu.Lock()
		defer m.mu.Unlock()
		for _, j := range s.Jobs {
			for _, f := range j.Files {
				key := files.Key(j.Directory, f.Path)
				switch {
				case len(f.Nodes) == 0 || !replicated(j, f) || m.known[key] == f.SHA256 || time.Now().Before(m.retry[key]):
				case isPointer(f.Path):
					pointers = append(pointers, wanted{j.ID, j.Directory, f})
				default:
					missing = append(missing, wanted{j.ID, j.Directory, f})
				}
			}
		}
	})
	// A manifest makes its checkpoint whole: it comes after the other files.
	var out, manifests []wanted
	for _, w := range missing {
		if files.IsManifest(w.file.Path) {
			manifests = append(manifests, w)
		} else {
			out = append(out, w)
		}
	}
	return append(append(out, manifests...), pointers...)
}

// remove removes what was dropped.
func (m *mirror) remove() {
	m.mu.Lock()
	all := m.dropped
	m.dropped = nil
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

// removedKey holds, beside raft's own numbers, the entry of the log up to which this node has deleted runs. The log is applied again at every
// start, and by then somebody may have put a directory back.
const removedKey = "RunsRemoved"

// removeRuns deletes the directories of jobs that were removed. It tries each once.
func (m *mirror) removeRuns(ctx context.Context) (failed error) {
	done, _ := m.c.logs.GetUint64([]byte(removedKey)) // before the first removal there is no such key
	var due []membership.Removal
	m.c.fsm.read(func(s *membership.State) { due = s.RemovedAfter(done) })
	for _, r := range due {
		err := m.replace(ctx, "", func() error {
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

// ensure returns when the recorded file lies here whole: it was there, or it was fetched from a node that has it.
func (m *mirror) ensure(ctx context.Context, job, directory string, f membership.FileState) error {
	return m.replace(ctx, f.Path, func() error { return m.ensureInTurn(ctx, job, directory, f) })
}

func (m *mirror) ensureInTurn(ctx context.Context, job, directory string, f membership.FileState) error {
	// The list may be old, and a file that is replaced is so under this turn, until its record is applied.
	now, err := m.c.find(job, f.Path)
	if err != nil || now.record.SHA256 != f.SHA256 || m.has(directory, f) {
		return err
	}
	size, sum, err := m.c.files.Digest(directory, f.Path)
	if err == nil && uint64(size) == f.Size && sum == f.SHA256 {
		m.learn(directory, f)
		return nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return m.c.fileError(f.Path, err)
	}
	if isPointer(f.Path) && m.c.isAhead(job) { // the leader had lost these checkpoints, and the job is computing them again
		m.learn(directory, f)
		return nil
	}
	if err == nil && contains(f.Nodes, m.c.cfg.ID) && files.CheckpointOf(f.Path) == "" && !isPointer(f.Path) && !files.IsDataset(f.Path) {
		// Somebody on this machine has gone on writing it (metrics): what lies here is newer. The leader records it again.
		return status.Errorf(codes.Unavailable, "%s has changed on coordinator %s", f.Path, m.c.cfg.ID)
	}
	err = status.Errorf(codes.Unavailable, "%s of %s is not on any running coordinator; start one of %v", f.Path, job, f.Nodes)
	for _, p := range m.c.peers() {
		if p.ID == m.c.cfg.ID {
			continue
		}
		if e := m.fetch(ctx, p, job, directory, f); e == nil {
			m.learn(directory, f)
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

// fetch copies a file from one node. What has come before a break is kept.
func (m *mirror) fetch(ctx context.Context, from Peer, job, directory string, f membership.FileState) error {
	conn, err := m.c.peerConn(from)
	if err != nil {
		return err
	}
	want := files.Mark{Path: f.Path, Size: int64(f.Size), SHA256: f.SHA256}
	offset := int64(0)
	if old, have := m.c.files.Partial(directory, f.Path); old == want {
		offset = have
	}
	if name := files.CheckpointOf(f.Path); name != "" && m.c.files.CompleteCheckpoint(directory, name) {
		// It lies here whole, and is another than the log says: damaged, or the rest of an upload nobody recorded.
		if err := m.c.files.RemoveCheckpoint(directory, name); err != nil {
			return err
		}
	}
	if err := m.c.makeRoom(f); err != nil {
		return err
	}
	a, err := m.c.files.Begin(directory, want, offset)
	if err != nil {
		return m.c.fileError(f.Path, err)
	}
	// A node that has died without a word must not hold up the others; one that sends slowly may.
	ctx, cancel := transfer.WithIdleTimeout(ctx, 5*m.c.cfg.FailAfter)
	defer cancel()
	err = client.Fetch(m.c.asNode(ctx), mppb.NewClusterClient(conn), &mppb.FileName{Job: job, Path: f.Path, Offset: uint64(offset)}, client.Receiver{
		Begin: func(s *mppb.FileState) error {
			if s.Sha256 != f.SHA256 {
				return status.Errorf(codes.NotFound, "coordinator %s has a different version of %s", from.ID, f.Path)
			}
			return nil
		},
		Write: a.Write,
	})
	switch {
	case err == nil:
	case status.Code(err) == codes.Unknown: // of the disk, or damaged
		a.Drop()
		return m.c.fileError(f.Path, err)
	default:
		a.Keep()
		return err
	}
	if err := a.Commit(); err != nil {
		return m.c.fileError(f.Path, err)
	}
	return nil
}

// asNode marks calls as those of a coordinator.
func (c *Coordinator) asNode(ctx context.Context) context.Context {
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
