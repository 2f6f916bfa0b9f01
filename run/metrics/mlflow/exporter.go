package mlflow

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"mp/internal/transfer"
	"mp/run/checkpoint"
	"mp/run/metrics"
)

// The statuses of a run.
const (
	running  = "RUNNING"
	Finished = "FINISHED"
	Failed   = "FAILED"
	Killed   = "KILLED"
)

// End describes how a run ended. It is zero for an unfinished run.
type End struct {
	Status string
	Time   time.Time
}

// Exporter copies one run's logs to the server. It is not safe for concurrent use.
type Exporter struct {
	server *client
	export *export // nil before the first Sync, and after a failure
}

// export is the progress of an Exporter. All of it can be rebuilt from the logs and the server.
type export struct {
	experiments experiments
	runID       string                   // empty until the logs have something to send
	isDeleted   bool                     // a user has deleted the run on the server, so nothing is sent
	isOldCopy   bool                     // another copy of the directory has continued the run, so only results are sent
	hasUID      bool                     // see remoteRun.hasUID
	status      string                   // the last one sent
	params      map[string]string        // those on the server, where they are immutable
	tags        map[string]string        // those on the server, other than countTag and lastSentTag
	sent        int                      // value of countTag
	lastSent    int64                    // value of lastSentTag
	results     map[string]*remoteResult // by resultNamer's key
	resultTime  int64                    // timestamp of the newest result on the server

	isUnsupervised bool
	options        map[string]string // of the last start or resume in the logs
	lastLogged     int64             // timestamp of the newest metric in the logs
	trained        map[string]int64  // when the logs last show new weights, by checkpoint.WeightsBest and WeightsLast
	tail           metrics.Tail
	seen           map[uint64]bool // by Event.Identity, because a log that was replaced is read again
	updates        metrics.UpdateOffset
}

// isBehind reports whether the server has training that the logs lack.
func (x *export) isBehind() bool { return x.isOldCopy || x.lastLogged < x.lastSent }

// New returns an Exporter. It does not connect to the server.
func New(c Config) (*Exporter, error) {
	u, err := ParseURL(c.URL)
	if err != nil {
		return nil, err
	}
	return &Exporter{server: newClient(c, u)}, nil
}

// Sync sends what the server lacks of the logs and results, and then the run's status. After the first call, it sends no request
// if nothing has changed. It may be repeated after any error.
func (e *Exporter) Sync(ctx context.Context, end End) error {
	if err := e.sendChanges(ctx, end); err != nil {
		e.export = nil // the server may have executed the request
		return fmt.Errorf("%s: %w", e.server.name, err)
	}
	return nil
}

func (e *Exporter) sendChanges(ctx context.Context, end End) error {
	if e.export == nil { // first, so that no logs are read during an outage
		if err := e.server.connect(); err != nil {
			return err
		}
		experiments, err := e.server.listExperiments(ctx)
		if err != nil {
			return err
		}
		e.export = &export{experiments: experiments, tail: metrics.Tail{Dir: e.server.Dir}, seen: map[uint64]bool{}, trained: map[string]int64{}}
	}

	b, err := e.export.readLogs(ctx)
	if err != nil {
		return err
	}
	if e.export.runID == "" {
		if len(b.params) == 0 && len(b.metrics) == 0 {
			return nil
		}
		if err := e.openRun(ctx, b); err != nil {
			return err
		}
	}
	isRevived := e.export.isDeleted && b.hasStartAfter(e.export.lastSent)
	hasBranched := e.export.isOldCopy && b.hasEventAfter(e.export.lastSent)
	if isRevived || hasBranched { // it is exported again, as a new run
		e.export = nil
		return e.sendChanges(ctx, end)
	}
	if e.export.isDeleted {
		return nil
	}
	if e.export.isOldCopy {
		return e.sendResults(ctx)
	}

	if err := e.sendBatch(ctx, b); err != nil {
		return err
	}
	if err := e.sendTags(ctx); err != nil {
		return err
	}
	if err := e.sendResults(ctx); err != nil {
		return err
	}
	return e.sendStatus(ctx, end)
}

// readLogs returns what is new in the logs, with the metrics in order of time.
func (x *export) readLogs(ctx context.Context) (*batch, error) {
	defer transfer.KeepAlive(ctx)()
	b := &batch{}
	hasParams := len(x.options) > 0
	err := x.tail.Read(func(event metrics.Event) error {
		if id := event.Identity(); !x.seen[id] {
			x.seen[id] = true
			x.updates.Add(event)
			x.noteEvent(event)
			b.add(event, &x.updates, x.isUnsupervised)
		}
		return ctx.Err()
	})
	if hasParams { // they are those of the first start, even for options that it left empty
		b.params = nil
	}

	slices.SortStableFunc(b.metrics, func(a, b metric) int { return cmp.Compare(a.Timestamp, b.Timestamp) })
	if len(b.metrics) > 0 {
		x.lastLogged = max(x.lastLogged, b.metrics[len(b.metrics)-1].Timestamp)
	}
	return b, err
}

// noteEvent records the current options, and when the weights changed.
func (x *export) noteEvent(event metrics.Event) {
	switch {
	case event.Start != nil:
		x.options = indexByKey(jobParams(event.Start.Job))
		x.isUnsupervised = event.Start.IsUnsupervised()
	case event.Step != nil:
		x.trained[checkpoint.WeightsLast] = event.Time.UnixMilli()
	case event.Validation != nil && event.Validation.Best:
		x.trained[checkpoint.WeightsBest] = event.Time.UnixMilli()
	}
}

// openRun finds or creates the run on the server, and removes from b, the complete logs, what it already has.
func (e *Exporter) openRun(ctx context.Context, b *batch) error {
	x := e.export
	remote, err := e.server.findRun(ctx, x.experiments, b)
	if err != nil {
		return err
	}
	startsAfresh := remote != nil && remote.isDeleted() && b.hasStartAfter(remote.lastSent())
	if remote == nil || startsAfresh {
		experiment := x.experiments.preferred
		if startsAfresh {
			experiment = remote.Info.Experiment
		}
		created, err := e.server.createRun(ctx, experiment, b)
		if err != nil {
			return err
		}
		remote = &match{remoteRun: created}
		x.status = running
	}

	x.runID = remote.Info.ID
	x.isDeleted = remote.isDeleted()
	x.isOldCopy = remote.isAhead
	x.hasUID = remote.hasUID()
	x.lastSent = remote.lastSent()
	x.params = indexByKey(remote.Data.Params)
	x.tags = indexByKey(remote.Data.Tags)
	x.noteRemoteResults(remote.Data.Metrics)

	older, _ := slices.BinarySearchFunc(b.metrics, x.lastSent+1, func(m metric, t int64) int { return cmp.Compare(m.Timestamp, t) })
	// An event may have reached the logs late. Then everything is sent again, and the server drops the duplicates.
	count, err := strconv.Atoi(remote.tag(countTag))
	if hasGaps := err == nil && count < older; !hasGaps {
		x.sent = older
		b.metrics = b.metrics[older:]
	}
	return nil
}

func (e *Exporter) sendBatch(ctx context.Context, b *batch) error {
	x := e.export
	b.params = slices.DeleteFunc(b.params, func(p keyValue) bool { return x.params[p.Key] != "" })
	maps.Copy(x.params, indexByKey(b.params))

	for _, part := range b.split() {
		x.sent += len(part.metrics)
		for _, m := range part.metrics {
			x.lastSent = max(x.lastSent, m.Timestamp)
		}
		tags := []keyValue{{lastSentTag, strconv.FormatInt(x.lastSent, 10)}, {countTag, strconv.Itoa(x.sent)}}
		request := map[string]any{"run_id": x.runID, "tags": tags}
		if len(part.params) > 0 { // the server rejects a null list
			request["params"] = part.params
		}
		if len(part.metrics) > 0 {
			request["metrics"] = part.metrics
		}
		if err := e.server.post(ctx, "runs/log-batch", request, &struct{}{}); err != nil {
			return err
		}
	}
	return nil
}

// sendStatus sends the status if it has changed. A run stays finished between its last attempt and its job's end.
func (e *Exporter) sendStatus(ctx context.Context, end End) error {
	x := e.export
	status := cmp.Or(end.Status, x.status, running)
	isObsolete := end.Status == "" && x.isBehind() // as in a copy that was made during training
	if status == x.status || isObsolete {
		return nil
	}
	x.status = status
	request := map[string]any{"run_id": x.runID, "status": status}
	if end.Status != "" {
		request["end_time"] = end.Time.UnixMilli()
	}
	return e.server.post(ctx, "runs/update", request, &struct{}{})
}
