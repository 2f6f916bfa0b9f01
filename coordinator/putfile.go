package coordinator

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"mp/checkpoint"
	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/transfer"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// fileError maps what a file store says onto gRPC's codes.
func (c *Coordinator) fileError(p string, err error) error {
	var code codes.Code
	text := err.Error()
	switch {
	case err == nil:
		return nil
	case errors.Is(err, files.ErrBadName):
		code = codes.InvalidArgument
	case errors.Is(err, checkpoint.ErrOtherRun), errors.Is(err, checkpoint.ErrRunVersion):
		code = codes.FailedPrecondition
	case errors.Is(err, files.ErrTaken):
		code = codes.AlreadyExists
	case errors.Is(err, files.ErrOffset):
		code = codes.OutOfRange
	case errors.Is(err, transfer.ErrChecksum):
		code = codes.DataLoss
	case errors.Is(err, files.ErrBusy):
		code = codes.Unavailable // an earlier call that has not noticed its end yet: ask again
	case errors.Is(err, fs.ErrNotExist):
		code, text = codes.NotFound, "no such file"
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		code, text = codes.ResourceExhausted, fmt.Sprintf("%s; free up space in %s there", diskError(err), c.cfg.RunsDir)
		if _, attack := mppb.ParseAttackFile(p); !attack {
			text += "; training continues and will upload its next checkpoint"
		}
	default:
		code = codes.Internal
	}
	return status.Errorf(code, "%s on coordinator %s: %s", p, c.cfg.ID, text)
}

// found is a job and the record of one of its files.
type found struct {
	directory string
	record    membership.FileState // zero: not recorded
	input     membership.FileState // as it was announced; zero: the job did not come with it
	files     int
	archived  bool
}

func (c *Coordinator) find(job, p string) (found, error) {
	var f found
	err := c.lookUp(job, func(s *membership.State, j *membership.Job) {
		f.archived = s.Job(job) == nil
		f.directory, f.files = j.Directory, len(j.Files)
		for _, r := range j.Files {
			if r.Path == p {
				f.record = r
			}
		}
		if i := slices.IndexFunc(j.Inputs, func(r membership.FileState) bool { return r.Path == p }); i >= 0 {
			f.input = j.Inputs[i]
		}
	})
	switch {
	case err != nil:
		return f, err
	case files.CheckPath(p) != nil:
		return f, c.fileError(p, files.CheckPath(p))
	case files.CheckElement(f.directory) != nil:
		return f, c.fileError(p, files.CheckElement(f.directory))
	}
	return f, nil
}

// HasFile says what is here of a file: for workers the leader's word, for other coordinators this node's.
func (c *control) HasFile(ctx context.Context, name *mppb.FileName) (*mppb.FileState, error) {
	if c.leading.Load() == nil && !fromNode(ctx) {
		return nil, c.notLeader()
	}
	f, err := c.find(name.Job, name.Path)
	if err != nil {
		return nil, err
	}
	if c.mirror.has(f.directory, f.record) && !c.suspect(name.Path) {
		return fromFile(name.Job, f.record), nil
	}
	if f.input.Path != "" && c.hasDataset(name.Path) { // of another job: PutFile records it without any data
		return &mppb.FileState{Job: name.Job, Path: name.Path, Size: f.input.Size, Sha256: f.input.SHA256, Have: f.input.Size}, nil
	}
	m, have := c.files.Partial(f.directory, name.Path)
	return &mppb.FileState{Job: name.Job, Path: name.Path, Size: uint64(m.Size), Sha256: m.SHA256, Have: uint64(have)}, nil
}

// PutFile takes in a file. It answers when the file is whole, recorded, and on a majority of the coordinators.
func (c *control) PutFile(stream mppb.Control_PutFileServer) error {
	r := c.leading.Load()
	if r == nil {
		return c.notLeader()
	}
	part, err := stream.Recv()
	if err != nil {
		return err
	}
	if part.File == nil {
		return status.Error(codes.InvalidArgument, "the first chunk has no file name")
	}
	job, p := part.File.Job, part.File.Path
	if f, ok := mppb.ParseAttackFile(p); ok {
		return c.putAttackFile(stream, r, f, part)
	}
	f, err := c.find(job, p)
	if err != nil {
		return err
	}
	m := files.Mark{Path: p, Size: int64(part.File.Size), SHA256: part.File.Sha256}
	if err := c.mayPut(stream.Context(), job, m); err != nil {
		from, _ := peer.FromContext(stream.Context())
		c.log.Warn("rejected a file", "job", job, "path", p, "remote", from.Addr, "reason", status.Convert(err).Message())
		return err
	}
	switch {
	case len(m.SHA256) != 64:
		return status.Errorf(codes.InvalidArgument, "%s was sent without a SHA-256", p)
	case files.IsDataset(p) && f.input.Path == "":
		return status.Errorf(codes.InvalidArgument, "%s was not submitted with %s", job, p)
	case f.record.Path == "" && f.files >= files.MaxFilesPerJob:
		return status.Errorf(codes.ResourceExhausted, "%s already has the maximum of %d files", job, f.files)
	case isPointer(p) && m.Size > files.MaxPointerBytes:
		return status.Errorf(codes.InvalidArgument, "%s has %d bytes, too many for a checkpoint name", p, m.Size)
	}
	ctx := stream.Context()
	var a *files.Upload
	if !c.holds(f, m) {
		a, err = c.receiveFile(stream, c.files, f, m, part)
		if status.Code(err) == codes.AlreadyExists && c.holds(f, m) { // another coordinator's copy came first
			a, err = nil, nil
		}
		if err != nil {
			return err
		}
	}
	if a != nil {
		if isPointer(p) {
			if err := c.recordCheckpoint(ctx, r, job, f.directory, a); err != nil {
				a.Drop()
				return err
			}
		}
	}
	state := membership.FileState{Path: p, Size: uint64(m.Size), SHA256: m.SHA256}
	err = c.mirror.replace(ctx, p, func() error {
		if a != nil {
			if err := a.Commit(); err != nil && !(errors.Is(err, files.ErrTaken) && c.holds(f, m)) {
				return c.fileError(p, err)
			}
		}
		c.mirror.learn(f.directory, state)
		return c.grpcError(r.propose(ctx, membership.Command{File: &membership.File{Job: job, Node: c.cfg.ID, File: state}}))
	})
	if err != nil {
		return err
	}
	if err := c.awaitCopies(ctx, r, job, p); err != nil {
		return err
	}
	return stream.SendAndClose(fromFile(job, state))
}

// holds says whether exactly this file lies here whole; a checkpoint that nobody recorded and that is another gives way.
func (c *Coordinator) holds(f found, m files.Mark) bool {
	if c.hasDataset(m.Path) && c.mirror.has(f.directory, f.input) && !c.suspect(m.Path) {
		return true
	}
	size, sum, err := c.files.Digest(f.directory, m.Path)
	if err != nil {
		return false
	}
	if size == m.Size && sum == m.SHA256 {
		return true
	}
	if files.IsDataset(m.Path) { // damaged on disk: the next attempt uploads it again
		c.log.Warn("removing a damaged pack", "path", m.Path, "error", c.files.RemoveDataset(m.Path))
	}
	if name := files.CheckpointOf(m.Path); name != "" && f.record.Path == "" && c.files.CompleteCheckpoint(f.directory, name) {
		// What is left of an upload whose record never reached the log.
		if err := c.files.RemoveCheckpoint(f.directory, name); err != nil {
			c.log.Warn("cannot remove an unrecorded checkpoint", "checkpoint", name, "error", err)
		}
	}
	return false
}

// receiveFile reads the parts of a file. What has come is kept for a later call, unless it is of no use.
func (c *Coordinator) receiveFile(stream mppb.Control_PutFileServer, to *files.Store, f found, m files.Mark, part *mppb.FilePart) (*files.Upload, error) {
	if err := c.makeRoom(f.input); err != nil {
		return nil, err
	}
	a, err := to.Begin(f.directory, m, int64(part.Offset))
	if files.IsDataset(m.Path) && errors.Is(err, files.ErrOffset) { // another job's upload of the pack has moved on: ask HasFile again
		err = files.ErrBusy
	}
	if err != nil {
		return nil, c.fileError(m.Path, err)
	}
	for {
		switch {
		case int64(part.Offset) != a.Part.Offset():
			a.Keep()
			return nil, c.fileError(m.Path, files.ErrOffset)
		case len(part.Data) > mppb.PartBytes:
			a.Keep()
			return nil, status.Errorf(codes.InvalidArgument, "a chunk of %s has %d bytes; the limit is %d", m.Path, len(part.Data), mppb.PartBytes)
		case client.Checksum(part.Data) != part.Crc32C:
			a.Keep()
			return nil, status.Errorf(codes.DataLoss, "checksum mismatch in the chunk of %s at offset %d; send it again", m.Path, part.Offset)
		}
		if err := a.Write(part.Data); err != nil {
			a.Drop() // frees the space for what matters more: the log
			return nil, c.fileError(m.Path, err)
		}
		c.transferred(uint64(a.Part.Offset()))
		if part, err = stream.Recv(); err == io.EOF {
			break
		} else if err != nil {
			a.Keep()
			return nil, err
		}
	}
	if a.Part.Offset() < m.Size {
		a.Keep()
		return nil, status.Errorf(codes.OutOfRange, "%s is truncated after %d of %d bytes", m.Path, a.Part.Offset(), m.Size)
	}
	return a, nil
}

// syncPerSecond is how many bytes a slow disk verifies and syncs in a second, during which nothing shows progress.
const syncPerSecond = 16 << 20

// transferred notes that a file of this size has moved towards this node or one of its peers.
func (c *Coordinator) transferred(size uint64) {
	c.storing.Store(max(c.storing.Load(), int64(c.elapsed()+time.Duration(size/syncPerSecond)*time.Second)))
}

// Stalled is how long no file has made progress on its way to this node or, on the leader, to a peer.
func (c *Coordinator) Stalled() time.Duration {
	return max(0, c.elapsed()-time.Duration(c.storing.Load()))
}

func isPointer(p string) bool { return p == files.LatestPointer || p == files.BestPointer }

// recordCheckpoint makes a checkpoint one that a run can start from, before the pointer that a moves to it.
func (c *control) recordCheckpoint(ctx context.Context, r *leaderLoop, job, directory string, pointer *files.Upload) error {
	text := make([]byte, files.MaxPointerBytes)
	n, err := pointer.Part.File.ReadAt(text, 0)
	if err != nil && err != io.EOF {
		return c.fileError(pointer.Mark.Path, err)
	}
	name := strings.TrimSuffix(string(text[:n]), "\n")
	if err := files.CheckElement(name); err != nil {
		return c.fileError(pointer.Mark.Path, err)
	}
	c.completeCheckpoint(ctx, job, directory, name)
	if !c.files.CompleteCheckpoint(directory, name) {
		return status.Errorf(codes.FailedPrecondition, "%s cannot point to %s: that checkpoint is incomplete on this coordinator; upload its manifest.json after "+
			"its other files and before the pointer", pointer.Mark.Path, name)
	}
	update, uid, err := c.readManifest(directory, name)
	if err != nil {
		return status.Errorf(codes.InvalidArgument, "read the manifest of %s: %v", name, err)
	}
	if j, err := c.Job(job); err == nil && uid != "" && uid != j.Uid && !c.cfg.Embedded { // the jobs of one mp train share checkpoints
		return status.Errorf(codes.FailedPrecondition, "checkpoint %s was written by the job with the unique ID %s, not by %s (%s)", name, uid, job, j.Uid)
	}
	checkpoint := &membership.Checkpoint{Job: job, Name: name, Update: update, Best: pointer.Mark.Path == files.BestPointer}
	c.fsm.read(func(s *membership.State) {
		if j := s.Job(job); j != nil {
			for _, c := range j.Checkpoints { // both pointers may name one
				checkpoint.Best = checkpoint.Best || c.Name == name && c.Best
			}
			for _, f := range j.Files {
				if files.CheckpointOf(f.Path) == name {
					checkpoint.Files = append(checkpoint.Files, f.Path)
				}
			}
		}
	})
	for _, p := range checkpoint.Files { // an upload that was repeated after a break did not wait for them
		if err := c.awaitCopies(ctx, r, job, p); err != nil {
			return err
		}
	}
	result, err := r.propose(ctx, membership.Command{Checkpoint: checkpoint})
	return c.grpcError(result, err)
}

// completeCheckpoint fetches what another coordinator has of a checkpoint: the leader may have changed since it was brought.
func (c *Coordinator) completeCheckpoint(ctx context.Context, job, directory, name string) {
	for _, w := range c.mirror.missing() {
		if w.job != job || files.CheckpointOf(w.file.Path) != name {
			continue
		}
		if err := c.mirror.ensure(ctx, job, directory, w.file); err != nil {
			c.log.Debug("cannot download a checkpoint file", "job", job, "path", w.file.Path, "error", err)
			return
		}
	}
}

// readManifest reads the number of updates and the job's unique ID from a checkpoint's manifest.
func (c *Coordinator) readManifest(directory, name string) (update uint64, uid string, err error) {
	f, size, err := c.files.Open(directory, files.ManifestOf(name))
	if err != nil {
		return 0, "", err
	}
	defer f.Close()
	var manifest struct {
		Meta struct {
			Step *uint64 `json:"step"`
		} `json:"meta"`
		JobUID string `json:"job_uid"`
	}
	if size > 16<<20 {
		return 0, "", fmt.Errorf("it is too large (%d bytes)", size)
	}
	if err := json.NewDecoder(f).Decode(&manifest); err != nil {
		return 0, "", err
	}
	if manifest.Meta.Step == nil {
		return 0, "", errors.New("it has no update count (meta.step)")
	}
	return *manifest.Meta.Step, manifest.JobUID, nil
}

// awaitCopies returns when a majority of the coordinators has the file, or copying has stalled.
func (c *Coordinator) awaitCopies(ctx context.Context, r *leaderLoop, job, p string) error {
	for began := time.Now(); ; {
		changed := c.fsm.wait()
		f, err := c.find(job, p)
		if err != nil {
			return err
		}
		all := c.peers()
		have := slices.DeleteFunc(slices.Clone(all), func(p Peer) bool { return !contains(f.record.Nodes, p.ID) })
		if len(have) > len(all)/2 || f.record.Path == "" { // without a record: pruned meanwhile
			return nil
		}
		if min(time.Since(began), c.Stalled()) > c.times.Window {
			return status.Errorf(codes.DeadlineExceeded, "%s is on only %d of %d coordinators, and copying has stalled for %s; check their logs", p, len(have), len(all), c.times.Window)
		}
		select {
		case <-changed:
		case <-time.After(c.times.FailAfter):
		case <-r.ended:
			return c.notLeader()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
