package localcluster

import (
	"fmt"
	"time"

	"mp/internal/shell"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
)

// summarize displays the summary of a finished job and returns its result. It returns an error if
// the job failed or was cancelled.
func (t *Trainer) summarize(j *mppb.Job) (Result, error) {
	if j.State != mppb.Job_DONE {
		err := fmt.Errorf("run %s: %s", j.State.Name(), j.Reason)
		if j.Update == 0 && t.Fresh {
			return Result{}, fmt.Errorf("%w: %w", ErrNotStarted, err)
		}
		return Result{}, fmt.Errorf("%w; resume with: %s", err, shell.Command("mp train --resume {}", t.runDir.currentPath()))
	}

	o := j.Outcome
	dir := t.runDir.currentPath()
	if o.GetCheckpoint() == "" { // the best checkpoint was lost before this resume
		if err := checkpoint.RemoveDanglingBest(dir); err != nil {
			return Result{}, err
		}
	}
	best, _, err := checkpoint.Best(dir)
	if err != nil {
		return Result{}, err
	}
	if o.GetCheckpoint() == "" {
		t.warn(fmt.Sprintf("the best result is of epoch %d, whose weights are lost: commands use %s instead", o.GetBestEpoch(), best), nil)
	}

	ended := t.Spec.EarlyStopMessage(int(o.GetEpochs()), int(o.GetBestEpoch()))
	took := time.Since(t.startTime)
	goodput := t.filter.goodput()
	s := &metrics.Summary{
		Title: t.Spec.Model, Adversarial: t.Spec.TrainingAttack(), BestTop1: o.GetBestTop1(), BestTop5: o.GetBestTop5(),
		BestEpoch: int(o.GetBestEpoch()), Epochs: int(o.GetEpochs()), Ended: ended,
		Seconds: took.Seconds(), ImagesPerSecond: t.filter.Throughput(),
		Directory: dir, Checkpoint: best, SHA256: o.GetSha256(), Skipped: t.Skipped,
		Goodput: &goodput, Resumed: !t.Fresh || t.Spec.Resume != "",
		Next: []string{
			shell.Command("mp evaluate {}", dir),
			shell.Command("mp mistakes {}", dir),
			shell.Command("mp ui {}", dir),
			shell.Command("mp report {}", dir),
			shell.Command("mp checkpoint show {}", best),
		},
	}

	if t.Spec.IsUnsupervised() {
		s.Next = []string{shell.Command("mp checkpoint convert {} weights.pth", dir), shell.Command("mp ui {}", dir)}
	}
	if t.Spec.MeasuresRobustness() {
		var norm shell.Flags
		if t.Spec.AdvNorm == job.AdvL2 {
			norm.Add("norm", job.AdvL2)
		}
		s.Next[0] = shell.Command("mp attack {} --attack fast --eps {} {...}", dir, t.Spec.EvaluationEps(), norm)
	}

	findings := t.filter.Findings(dir)
	findings.Fill(s)
	findings.FillSelection(s, t.Spec)
	t.filter.Emit(metrics.Event{Time: time.Now(), Kind: metrics.KindSummary, Summary: s})

	return Result{
		Adversarial: s.Adversarial, Robust: s.Robust, Warnings: s.Warnings, ClassMetric: s.ClassMetric,
		Headline: s.Headline, BestTop1: o.GetBestTop1(), BestTop5: o.GetBestTop5(),
		Epochs: int(o.GetEpochs()), Ended: ended, Seconds: took.Seconds(), Checkpoint: best,
		SHA256: o.GetSha256(), OptimizerSHA256: o.GetOptimizerSha256(), Directory: dir,
		Goodput: goodput.Fraction, Faults: goodput.Faults, Skipped: t.Skipped, LeftOut: t.LeftOut,
	}, nil
}
