package adversarial

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"mp/app/eval"
	"mp/internal/rundir"
	"mp/run/checkpoint"
	"mp/run/result"
)

// attackedRun is the run whose best or last weights are attacked. It is zero for other weights.
type attackedRun struct {
	dir        string
	checkpoint string // checkpoint.Header.ID
}

// findAttackedRun must be called before the attack, during which training may replace the checkpoint.
func findAttackedRun(n eval.Network) attackedRun {
	dir := filepath.Join(n.Selected.Path, "..", "..")
	if n.Selected.Weights == "" || !rundir.Is(dir) {
		return attackedRun{}
	}
	header, err := checkpoint.ReadHeader(os.DirFS(dir), n.Selected.Weights)
	if err != nil || header.Name != filepath.Base(n.Selected.Path) {
		return attackedRun{}
	}
	return attackedRun{dir: dir, checkpoint: header.ID}
}

// recordInRun stores the rows in the attacked run, for `mp runs table`. Without Config.Request a failure is only
// a warning, because the run may be read-only.
func (ev *evaluation) recordInRun(ctx context.Context, rows []Row) error {
	hasLabels := !slices.ContainsFunc(ev.session.Images, func(m eval.Image) bool { return m.Label < 0 })
	if ev.run.dir == "" || !hasLabels {
		if ev.Request != "" {
			return eval.Invalid("record the attack on %s: it needs labeled images and the best or last weights of a run", ev.session.Networks[0].Path)
		}
		return nil
	}
	err := ev.writeRecord(rows)
	if err == nil && ev.OnRecorded != nil {
		err = ev.OnRecorded(ctx, ev.run.dir)
	}
	if err == nil {
		return nil
	}
	if ev.Request != "" {
		return fmt.Errorf("record the attack on %s: %w", ev.run.dir, err)
	}
	ev.session.Warn(fmt.Sprintf("the table of runs will lack this result: %v", err))
	return nil
}

func (ev *evaluation) writeRecord(rows []Row) error {
	record := result.Record{
		Time: time.Now().UTC(), Request: ev.Request, Weights: ev.session.Networks[0].Selected.Weights, Checkpoint: ev.run.checkpoint,
	}
	for i, row := range rows {
		row.PerClass = nil // larger than all the rest
		text, err := json.Marshal(row)
		if err != nil {
			return err
		}
		o := ev.outcomes[i]
		record.Attacks = append(record.Attacks, result.RecordedAttack{
			Row:      text,
			Clean:    result.NewImageSet(row.Images, func(k int) bool { return o.Clean[k][0] == int(o.labels[k]) }),
			Attacked: result.NewImageSet(row.Images, func(k int) bool { return o.Attacked[k][0] == int(o.labels[k]) }),
		})
	}
	return record.Write(ev.run.dir)
}
