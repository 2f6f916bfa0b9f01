package launch

import (
	"encoding/json"
	"fmt"
	"path/filepath"

	"mp/internal/fspath"
	"mp/internal/rundir"
	"mp/run/checkpoint"
	"mp/run/job"
)

// readResumedCheckpoint returns the job in the checkpoint at path, from which a new run continues. It returns nil for
// a file without a job, such as PyTorch's, and for an unreadable one, which checkInitialCheckpoint reports.
func readResumedCheckpoint(path string) *previousRun {
	file, err := checkpoint.Open(path)
	if err != nil {
		return nil
	}
	defer file.Close()
	p := &previousRun{dir: findEnclosingRun(path), checkpoint: new(file.Meta)}
	if json.Unmarshal(file.Meta.Job, &p.spec) != nil || p.spec.BatchSize == 0 {
		return nil
	}

	// These belong to the earlier run's directory. With its name, the new run would replace it in later commands.
	p.spec.Name = ""
	p.spec.Series = 0
	p.spec.Replay = ""
	p.locateFiles()
	return p
}

// findEnclosingRun returns the run that wrote the checkpoint at path, or path if it is stored elsewhere.
func findEnclosingRun(path string) string {
	files, err := checkpoint.Files(path)
	if err != nil {
		return path
	}
	folder := filepath.Dir(filepath.Dir(files[0]))
	if dir := filepath.Dir(folder); filepath.Base(folder) == rundir.CheckpointsFolder && rundir.Is(dir) {
		return dir
	}
	return path
}

// canIdentifyPacks is false for a checkpoint outside its run, because only the run records their hashes.
func (p *previousRun) canIdentifyPacks() bool { return p.checkpoint == nil || rundir.Is(p.dir) }

// readMeta returns the metadata of the checkpoint from which training continues.
func (p *previousRun) readMeta() (checkpoint.Meta, error) {
	if p.checkpoint != nil {
		return *p.checkpoint, nil
	}
	return checkpoint.LatestMeta(p.dir)
}

// adaptResumedCheckpoint replaces the dataset and the GPU of a resumed checkpoint's job if they are unavailable, since
// a checkpoint is often moved without them.
func (b *builder) adaptResumedCheckpoint() {
	s := &b.Spec
	p := b.previous
	if p == nil || p.checkpoint == nil {
		return
	}
	if p.checkpoint.Epoch == s.Epochs {
		b.host.warn(fmt.Sprintf("the checkpoint has completed all %d epochs of its run: raise --epochs to train further", s.Epochs))
	}

	lacksData := b.usesResumedDataset() && s.Data != WorkersDataset && !fspath.Exists(s.Data)
	if b.Request.Cluster != nil && lacksData && p.recordedDataset() == nil {
		b.host.warn(fmt.Sprintf("the checkpoint's dataset %s is not on this machine, so the job trains on that of its first worker: pass DATA to choose one", s.Data))
		s.Data = WorkersDataset
		b.Sources["data"] = sourceDefault
	}

	if b.Request.Local != nil && !b.named["device"] && (deviceRequest{Machine: b.host.Machine()}).checkGPUExists(s.Device) != nil {
		b.host.warn(fmt.Sprintf("the checkpoint's run has --device %s, which this machine lacks: using auto", s.Device))
		s.Device = job.DeviceAuto
		b.Sources["device"] = sourceDevices
	}
}
