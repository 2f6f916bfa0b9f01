package cli

import (
	"cmp"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"mp/coordinator/server"
	"mp/internal/plain"
	"mp/internal/quantity"
	"mp/run/job"
	"mp/run/metrics"
)

// WriteJobs prints jobs as a table. The column "reason" shows why a job has no workers (Waiting),
// or else why it is in its state. A heading that starts with ">" is right-aligned.
func WriteJobs(out io.Writer, jobs []server.JobInfo) error {
	if len(jobs) == 0 {
		_, err := fmt.Fprintln(out, "no jobs; submit one with `mp submit DATA`")
		return err
	}

	var rows [][]string
	for _, j := range jobs {
		var loss, best, left string
		if p := j.Progress; p != nil {
			loss, best, left = formatJobProgress(p)
		}
		if j.Outcome != nil {
			best = fmt.Sprintf("%.2f %%", j.Outcome.BestTop1)
		}
		if j.Parsed.IsUnsupervised() {
			best = ""
		}
		rows = append(rows, []string{
			j.ID, j.State, cmp.Or(j.Directory, j.Kind), formatProgress(j.Update, j.Updates), formatPercent(j.Update, j.Updates),
			fmt.Sprintf("%d/%d", j.EpochsDone, j.Epochs), fmt.Sprint(j.Workers), formatMeasurement(j.ImagesPerSecond), best,
			formatTime(j.Submitted), loss, left, modelName(j.Parsed), datasetName(j.Parsed), cmp.Or(j.Waiting, j.Reason),
		})
	}

	heading := []string{
		"id", "state", "run", ">updates", ">", ">epochs", ">workers", ">images/s", ">best top-1", "submitted", ">loss", ">left", "model", "data", "reason",
	}
	if err := WriteTable(out, heading, rows); err != nil {
		return err
	}

	separator := "\n"
	for _, j := range jobs {
		for _, failure := range server.DescribeFailures(j.Deliveries) {
			fmt.Fprintf(out, "%sThe run of %s is %s\n", separator, j.ID, plain.Escape(failure))
			separator = ""
		}
	}
	return nil
}

// formatJobProgress returns the training loss, the best top-1 and the remaining time, where known.
func formatJobProgress(p *server.JobProgress) (loss, best, left string) {
	if p.Step != nil {
		loss = fmt.Sprintf("%.3f", p.Step.Loss)
	}
	if p.Best != nil {
		best = fmt.Sprintf("%.2f %%", p.Best.Top1)
	}
	if p.SecondsLeft != nil {
		left = quantity.FormatDuration(time.Duration(*p.SecondsLeft) * time.Second)
	}
	return loss, best, left
}

// modelName returns a job's model without the directory of an exported file.
func modelName(s job.Spec) string {
	if job.IsExported(s.Model) {
		name, _, _ := strings.Cut(s.Pretrained, "@")
		return cmp.Or(name, filepath.Base(s.Model))
	}
	return s.Model
}

// datasetName returns the last element of a job's dataset path, or "".
func datasetName(s job.Spec) string {
	if s.Data == "" {
		return ""
	}
	return filepath.Base(s.Data)
}

// writeJobFacts prints what a training job trains, and its latest results.
func writeJobFacts(out io.Writer, j server.JobInfo) {
	line := func(label, format string, args ...any) {
		fmt.Fprintf(out, "%-10s%s\n", label, fmt.Sprintf(format, args...))
	}
	if j.Parsed.Model == "" {
		return
	}

	fmt.Fprintln(out)
	line("model", "%s, recipe %s", modelName(j.Parsed), j.Parsed.Recipe)
	line("data", "%s", j.Parsed.Data)
	if j.Started != nil {
		end := cmp.Or(j.Ended, new(time.Now()))
		line("time", "%s since %s", quantity.FormatDuration(end.Sub(*j.Started)), formatTime(j.Started))
	}
	if j.Libtorch != "" {
		line("libtorch", "%s", j.Libtorch)
	}

	p := j.Progress
	if p == nil {
		return
	}
	if p.Device != "" {
		line("device", "%s, mp %s", p.Device, p.Version)
	}
	line("faults", "%d", p.Faults)
	if s := p.Step; s != nil {
		line("training", "%s, learning rate %.3g in epoch %d", describeScore(j.Parsed, s.Top1, s.Loss), s.LearningRate, s.Epoch)
	}
	if p.Validation != nil {
		line("validated", "%s", describeValidation(j.Parsed, p.Validation))
	}
	if p.Best != nil && j.Outcome == nil {
		line("best", "%s", describeValidation(j.Parsed, p.Best))
	}
}

// describeScore omits the accuracy of an unsupervised job, which has none.
func describeScore(s job.Spec, top1 float64, loss metrics.Value) string {
	if s.IsUnsupervised() {
		return fmt.Sprintf("loss %.3f", loss)
	}
	return fmt.Sprintf("%.2f %% top-1, loss %.3f", top1, loss)
}

func describeValidation(s job.Spec, v *metrics.Validation) string {
	text := describeScore(s, v.Top1, v.Loss)
	for _, m := range v.ClassMetric.List() {
		text += fmt.Sprintf(", %s %.2f %%", m.Title, m.Value)
	}
	if r := v.Robust; r != nil {
		text += fmt.Sprintf("; %.2f %% robust top-1 on %d held-out images", r.Top1, r.Images)
	}
	return fmt.Sprintf("%s in epoch %d", text, v.Epoch)
}

// WriteAllocation prints which workers each job has, and the options that decide it. It prints nothing if no job has a worker or waits for one.
func WriteAllocation(out io.Writer, jobs []server.JobInfo) error {
	const maxNames = 8
	var rows [][]string
	for _, j := range jobs {
		names := strings.Join(j.WorkerNames[:min(len(j.WorkerNames), maxNames)], "; ")
		if more := len(j.WorkerNames) - maxNames; more > 0 {
			names += fmt.Sprintf(" and %d more", more)
		}
		if names+j.Waiting == "" {
			continue
		}

		limit := ""
		device := j.Arithmetic
		if j.MaxWorkers > 0 {
			limit = fmt.Sprint(j.MaxWorkers)
		}
		if j.MixedDevices {
			device = "mixed GPUs"
		}
		rows = append(rows, []string{j.ID, fmt.Sprint(j.Priority), limit, device, cmp.Or(names, "none")})
	}

	if len(rows) == 0 {
		return nil
	}
	fmt.Fprintln(out)
	return WriteTable(out, []string{"id", ">priority", ">max workers", "device type", "workers"}, rows)
}

// formatProgress returns "done/all", or only done if the total is unknown (0).
func formatProgress(done, all uint64) string {
	if all == 0 {
		return quantity.Thousands(done)
	}
	return quantity.Thousands(done) + "/" + quantity.Thousands(all)
}

// formatTime returns the time of day, with the date unless it is today. It returns "" for nil.
func formatTime(t *time.Time) string {
	switch {
	case t == nil:
		return ""
	case t.Format(time.DateOnly) == time.Now().Format(time.DateOnly):
		return t.Format(time.TimeOnly)
	}
	return t.Format(time.DateTime)
}

// WriteJobDetail prints a job with its workers and checkpoints, followed by its latest events or,
// if withLedger is set, its ledger.
func WriteJobDetail(out io.Writer, d server.JobDetail, withLedger bool) error {
	if err := WriteJobs(out, []server.JobInfo{d.Job}); err != nil {
		return err
	}
	if err := WriteAllocation(out, []server.JobInfo{d.Job}); err != nil {
		return err
	}
	writeJobFacts(out, d.Job)

	// Decided lists the options that the coordinator chose, and why.
	if d.Job.Decided != "" {
		fmt.Fprintf(out, "\nchosen at start: %s\n", d.Job.Decided)
	}
	if d.GPUUse != nil {
		fmt.Fprintf(out, "\n%s\n", d.GPUUse)
	}
	if o := d.Job.Outcome; o != nil {
		best := fmt.Sprintf("%.2f %% top-1", o.BestTop1)
		if d.Job.Parsed.IsUnsupervised() {
			best = "loss"
		} else if p := d.Job.Progress; p == nil || !p.HasFewClasses {
			best += fmt.Sprintf(", %.2f %% top-5", o.BestTop5)
		}
		fmt.Fprintf(out, "\nbest      %s in epoch %d: %s\nsha256    %s (of the last weights, as in `mp checkpoint show`)\n", best, o.BestEpoch, cmp.Or(o.Checkpoint, "lost"), o.SHA256)
		if o.OptimizerSHA256 != "" {
			fmt.Fprintf(out, "optimizer %s\n", o.OptimizerSHA256)
		}
	}

	if len(d.Workers) > 0 {
		fmt.Fprintln(out, "\nWorkers")
		if err := writeWorkers(out, d.Workers); err != nil {
			return err
		}
	}

	if len(d.Checkpoints) > 0 {
		fmt.Fprintln(out, "\nCheckpoints")
		var rows [][]string
		for _, c := range d.Checkpoints {
			mark := ""
			if c.Best {
				mark = "best"
			}
			if !c.Complete {
				mark = strings.TrimSpace(mark + " uploading")
			}
			rows = append(rows, []string{c.Name, quantity.Thousands(c.Update), fmt.Sprintf("%.1f MiB", float64(c.Bytes)/(1<<20)), formatTime(&c.Time), mark})
		}
		if err := WriteTable(out, []string{"name", ">update", ">size", "time", ""}, rows); err != nil {
			return err
		}
	}

	if len(d.Events) > 0 && !withLedger {
		fmt.Fprintln(out, "\nEvents")
		for _, e := range d.Events {
			fmt.Fprintln(out, EventLine(e))
		}
	}

	if withLedger {
		fmt.Fprintln(out, "\nLedger")
		verifiedText := "every image once"
		// With balanced sampling or extra data, an epoch does not use each image exactly once.
		// Parsed is the job's options.
		if d.Job.Parsed.Sampling == job.SamplingBalanced || d.Job.Parsed.ExtraData != "" {
			verifiedText = "every sample once"
		}
		if d.Job.Parsed.DropLast {
			verifiedText += " or dropped (--drop-last)"
		}
		return writeLedger(out, d.Ledger, verifiedText)
	}
	return nil
}

// writeWorkers prints the workers' states, the reasons for any standby and, if any are known, the
// workers' step times. "shard time" is the mean time to compute one shard, "wait time"
// (ArrivalSkew) is how long the ring waits for the worker in a step, and "stragglers" is how long
// the worker waits for the slowest one.
func writeWorkers(out io.Writer, workers []server.WorkerInfo) error {
	var rows, times [][]string
	standby := ""
	for _, w := range workers {
		if t := w.StepTime; t != nil {
			row := []string{fmt.Sprint(w.Worker), w.Name}
			for _, s := range []float64{t.Step, t.Data, t.Compute, t.Communication, t.Stragglers} {
				row = append(row, fmt.Sprintf("%.1f", 1000*s))
			}
			times = append(times, row)
		}
		if w.Standby != "" {
			standby += w.Standby + "\n"
		}

		shards := make([]string, len(w.Shards))
		for i, s := range w.Shards {
			shards[i] = fmt.Sprint(s)
		}
		rows = append(rows, []string{
			fmt.Sprint(w.Worker), w.Name, w.State, w.Phase, quantity.Thousands(w.Update), strings.Join(shards, ","), formatMeasurement(w.ImagesPerSecond),
			quantity.Milliseconds(w.ShardSeconds), quantity.Milliseconds(w.ArrivalSkew), fmt.Sprintf("%d MiB", w.MemoryBytes>>20),
		})
	}

	err := WriteTable(out, []string{">id", "worker", "state", "phase", ">update", "shards", ">images/s", ">shard time", ">wait time", ">memory"}, rows)
	fmt.Fprint(out, standby)
	if err != nil || len(times) == 0 {
		return err
	}
	fmt.Fprintln(out, "\nStep time (ms)")
	return WriteTable(out, []string{">id", "worker", ">step", ">data", ">compute", ">communication", ">stragglers"}, times)
}

// writeLedger prints each epoch's sample counts and hashes, then a summary line. verifiedText is the result shown for a verified epoch.
func writeLedger(out io.Writer, ledger []server.LedgerInfo, verifiedText string) error {
	var rows [][]string
	var verified, complete int
	var heldOut, unreadable uint64
	for _, l := range ledger {
		heldOut = l.HeldOut
		unreadable = l.LeftOut
		result := "in progress"
		switch {
		case l.Proven: // the epoch is complete, no sample is missing or repeated, and the hashes are equal
			result = verifiedText
			if heldOut > 0 {
				result += " except held-out images"
			}
			verified++
			complete++
		case l.Complete:
			result = "NOT VERIFIED"
			complete++
		}
		rows = append(rows, []string{
			fmt.Sprint(l.Epoch), quantity.Thousands(l.Images), quantity.Thousands(l.ExpectedImages), quantity.Thousands(l.Missing), quantity.Thousands(l.Repeated),
			l.Hash, cmp.Or(l.ExpectedHash, "-"), result,
		})
	}

	heading := []string{">epoch", ">images", ">expected", ">missing", ">repeated", "ID hash", "expected hash", "result"}
	if err := WriteTable(out, heading, rows); err != nil {
		return err
	}

	note := ""
	if heldOut > 0 {
		note = fmt.Sprintf("; %s held out by --adv-watch-images", quantity.Count(int(heldOut), "image is", "images are"))
	}
	if unreadable > 0 {
		pronoun := "they"
		if unreadable == 1 {
			pronoun = "it"
		}
		note += fmt.Sprintf("; %s not counted, since %s cannot be read", quantity.Count(int(unreadable), "image is", "images are"), pronoun)
	}
	_, err := fmt.Fprintf(out, "%d of %s verified%s\n", verified, quantity.Count(complete, "complete epoch"), note)
	return err
}

// EventLine formats an entry of the cluster's event log, with its advice on a second line.
func EventLine(e server.EventInfo) string {
	text := fmt.Sprintf("%s  %-10s  %s", e.Time.Format(time.TimeOnly), e.Topic, e.Text)
	if e.Advice != "" {
		text += "\n" + strings.Repeat(" ", 22) + e.Advice
	}
	return text
}
