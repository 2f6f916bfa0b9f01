package train

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	torch "github.com/wangkuiyi/gotorch"

	"mp/data/input"
	"mp/internal/arithmetic"
	"mp/internal/plain"
	"mp/model/network"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/run/metrics/score"
)

// resume continues from a checkpoint written by mp or PyTorch. inRunDir reports whether it is in this run's directory.
func (st *State) resume(ctx context.Context, r resumer, inRunDir bool) error {
	r.state = st
	r.job = st.Job
	r.saved = savedSpec(r.ckpt, st.Job.Spec)
	err := st.overwrite(ctx, func(s *ops.Scope) error {
		if err := r.restore(s); err != nil {
			return fmt.Errorf("resume %s: %w", r.path, err)
		}
		return s.Err()
	})
	if err != nil {
		return err
	}
	if err := r.restoreBest(inRunDir); err != nil {
		return fmt.Errorf("resume %s: %w", r.path, err)
	}
	return nil
}

// resumer loads a checkpoint into a State whose job may have different options. The result depends only on the
// checkpoint and the new job, so all workers, restarts and mp verify reach the same state.
type resumer struct {
	state *State
	job   *Job
	path  string
	ckpt  *checkpoint.State
	saved job.Spec // the job that wrote ckpt

	carried *Best // the best checkpoint of the run that ckpt is from; may be nil
}

// restore loads the tensors, ledger and position. It fails if the checkpoint's model or classes differ
// from the job's.
func (r *resumer) restore(s *ops.Scope) error {
	st := r.state
	meta := r.ckpt.Meta
	if err := r.checkModel(); err != nil {
		return err
	}
	if err := r.restoreClassNames(); err != nil {
		return err
	}
	if err := st.loadTensors(s, r.path, r.ckpt); err != nil {
		return err
	}
	if d := st.env.Device.Libraries().Difference(meta.Versions); d != "" {
		st.env.Log("resume", fmt.Sprintf("resuming with %s: the weights may differ in the last bits from those of an uninterrupted run", d), true)
	}
	st.Origin.HasOtherArithmetic = len(meta.Job) > 0 && r.saved.ArithmeticRevision != arithmetic.Revision
	st.Origin.Checkpoint = &metrics.State{Epoch: meta.Epoch, Update: meta.Step, Replay: savedReplay(r.ckpt), SHA256: checkpoint.Digest(r.ckpt.Model)}
	if len(meta.Ledger) > 0 {
		if err := json.Unmarshal(meta.Ledger, &st.History.Ledger); err != nil {
			return fmt.Errorf("its ledger: %w", err)
		}
	}
	if err := r.restorePosition(); err != nil {
		return err
	}
	if r.job.isEpochStart(st.Position) { // An incomplete epoch may have been restarted.
		savePreviousWeights(s, st, torch.Tensor{})
	}
	// Fail if earlier epochs were trained on images that the new job holds out.
	return r.job.checkHeldOutUnseen(st.History.Ledger)
}

// checkModel fails if the checkpoint is of a different architecture.
func (r *resumer) checkModel() error {
	arch, _ := network.GuessArch(r.ckpt)
	want := r.job.Spec.Model
	bothExported := job.IsExported(arch) && job.IsExported(want)
	if arch == "" || arch == want || bothExported {
		return nil
	}
	return fmt.Errorf("its model is %s, but the run's is %s; specify --model %s: %w", arch, want, arch, job.ErrConfig)
}

// checkSameClasses fails if the saved classes, where known, differ from the dataset's in names or order.
func checkSameClasses(saved, current []string) error {
	if len(saved) == 0 || slices.Equal(saved, current) {
		return nil
	}
	var changes []string
	if removed := difference(saved, current); len(removed) > 0 {
		changes = append(changes, "without "+plain.JoinTruncated(removed, maxListedClasses))
	}
	if added := difference(current, saved); len(added) > 0 {
		changes = append(changes, "with the new "+plain.JoinTruncated(added, maxListedClasses))
	}
	text := cmp.Or(strings.Join(changes, ", "), "the same, but in a different order")
	return fmt.Errorf("it was trained on %d classes and the images have %d now: %s; use the dataset that it was trained on, or start a new run with --init: %w",
		len(saved), len(current), text, job.ErrConfig)
}

// restorePosition sets the position, and checks that it is consistent with the job and the dataset.
func (r *resumer) restorePosition() error {
	st := r.state
	meta := r.ckpt.Meta
	steps := r.job.StepsPerEpoch()
	st.Position = Position{Step: cmp.Or(meta.Step, meta.Epoch*steps), Epoch: meta.Epoch}
	if !r.saved.SameBatches(r.job.Spec) {
		r.renumberSteps()
	} else if err := r.restoreReplay(); err != nil {
		return err
	}
	step := st.Position.Step
	st.Origin.Step = step
	if step > r.job.TotalSteps() {
		return fmt.Errorf("it is at update %d, but the run has only %d; raise --epochs: %w", step, r.job.TotalSteps(), job.ErrConfig)
	}
	if step < meta.Epoch*steps || step > (meta.Epoch+1)*steps {
		return fmt.Errorf("it has %d epochs in %d updates, but %d images in batches of %d make %d updates an epoch; use the dataset that it was trained with, or start from its weights with --init: %w",
			meta.Epoch, step, r.job.Sampler.Images(), r.job.Spec.BatchSize, steps, job.ErrConfig)
	}
	return nil
}

// renumberSteps converts the position and ledger of a job with different batches, as if all epochs had had the new number
// of steps. An incomplete epoch restarts, because its remaining images cannot be divided into the new batches.
func (r *resumer) renumberSteps() {
	st := r.state
	meta := r.ckpt.Meta
	steps := r.job.StepsPerEpoch()
	heldOutChanged := r.saved.AdvWatchImages != r.job.Spec.AdvWatchImages
	imagesChanged := heldOutChanged || r.saved.DropLast || r.job.Spec.DropLast
	st.Position = Position{Step: meta.Epoch * steps, Epoch: meta.Epoch}
	ledger := slices.DeleteFunc(st.History.Ledger, func(e LedgerEntry) bool { return e.Epoch >= meta.Epoch || imagesChanged })
	for i, e := range ledger {
		ledger[i].From = e.Epoch * steps
		ledger[i].To = (e.Epoch + 1) * steps
	}
	st.History.Ledger = ledger
	st.env.Log("resume", fmt.Sprintf("an epoch now has %d steps: epoch %d starts at its first image with the weights of update %d, which is renumbered %d",
		steps, meta.Epoch+1, meta.Step, st.Position.Step), false)
	if r.job.HeldOut != nil && heldOutChanged && meta.Step > 0 {
		st.env.Log("resume", fmt.Sprintf("the %d images that are held out from now on were used in earlier training, so their robust accuracy is optimistic: "+
			"it selects the best checkpoint, but report what mp attack measures on the validation images", len(r.job.HeldOut)), true)
	}
}

// restoreReplay continues within a batch of free adversarial training, if the checkpoint was saved there.
func (r *resumer) restoreReplay() error {
	pos := r.state.Position
	replays := r.job.Spec.Replays()
	pos.Replay = savedReplay(r.ckpt)
	if pos.Replay == 0 || replays == 1 { // It was saved between batches, or the new job does not replay.
		return nil
	}
	signs, found := checkpoint.Find(r.ckpt.Optimizer, signsTensor)
	_, _, words := r.job.SampleStateRange(pos, 0)
	replayInRange := 0 < pos.Replay && pos.Replay < replays
	if !found || !replayInRange || len(signs.Data) != 4*words {
		return fmt.Errorf("it was saved during the replays of a batch of free adversarial training; specify the --batch-size, --shards, --image-size and --adv-steps that it was trained with: %w", job.ErrConfig)
	}
	r.state.Position = pos
	r.state.signs = decodeSigns(signs.Data)
	return nil
}

// restoreBest restores the best result if its checkpoint is in this run's directory or was carried over.
// If the new job measures differently, it discards the earlier validation metrics instead.
// That is an error if this run had a best result and has no epoch left to validate.
func (r *resumer) restoreBest(inRunDir bool) error {
	history := &r.state.History
	meta := r.ckpt.Meta
	// The checkpoint has the size at which it was validated, which a migrated job only estimates.
	saved := r.saved
	current := r.job.Spec
	saved.ValSize = strconv.Itoa(cmp.Or(meta.Images.Size, input.MiniPlacesSize))
	current.ValSize = strconv.Itoa(r.job.Input.Size)
	isCarried := r.carried != nil && r.carried.Epoch == meta.BestEpoch
	hasBestCheckpoint := inRunDir || isCarried
	if isCarried { // A cluster always validates on a pack, which mp submit fills with the same images.
		current.ValFrom = saved.ValFrom
	}
	changes := strings.Join(saved.MetricChanges(current), ", ")
	if len(meta.Job) == 0 || changes == "" {
		if hasBestCheckpoint {
			history.Best = Best{
				Score: score.Score{Top1: meta.BestTop1, Top5: meta.BestTop5},
				Epoch: meta.BestEpoch, Step: meta.BestEpoch * r.job.StepsPerEpoch(), Weights: r.bestWeights(),
			}
		}
		if isCarried {
			history.Best.Weights = r.carried.Weights
		}
		return nil
	}
	for i := range history.Ledger {
		e := &history.Ledger[i]
		e.HeldOut = 0
		e.Clean = 0
		e.Robust = 0
		e.ValLoss = 0
	}
	if !hasBestCheckpoint || meta.BestEpoch == 0 {
		return nil
	}
	if inRunDir && meta.Epoch >= current.Epochs {
		return fmt.Errorf("all %d epochs are complete, so none would be validated with %s: raise --epochs, or measure the run with mp evaluate or mp attack: %w",
			meta.Epoch, changes, job.ErrConfig)
	}
	r.state.env.Log("resume", fmt.Sprintf("selection of the best checkpoint restarts: epoch %d was measured differently (%s)", meta.BestEpoch, changes), false)
	return nil
}

// bestWeights returns the best weights that the checkpoint holds for --adv-watch rollback, or nil.
func (r *resumer) bestWeights() []checkpoint.Tensor {
	var weights []checkpoint.Tensor
	for _, t := range r.ckpt.Optimizer {
		if name, ok := strings.CutPrefix(t.Name, bestPrefix); ok && r.job.Spec.AdvWatch == job.WatchRollback {
			t.Name = name
			weights = append(weights, t)
		}
	}
	return r.state.env.Spool.Copy(weights) // The copy outlives the checkpoint's files.
}
