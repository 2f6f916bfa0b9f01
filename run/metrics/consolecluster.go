package metrics

import (
	"fmt"

	"mp/internal/quantity"

	"github.com/dustin/go-humanize"
)

// clusterMessage converts a cluster event to a message, and reports whether to show it. A fault
// that caused a view change is hidden by default, because the view's reason describes it.
func clusterMessage(e Event, verbose bool) (Message, bool) {
	switch {
	case e.View != nil:
		return Message{Text: viewText(*e.View, verbose), Advice: e.View.Advice, Warning: e.View.Warning && e.View.RecoverSeconds == 0}, true
	case e.Fault != nil:
		return Message{Text: e.Fault.Text, Advice: e.Fault.Advice, Warning: true}, verbose || e.Fault.View == 0
	case e.Leader != nil:
		return Message{Text: leaderText(*e.Leader)}, verbose || e.Leader.Previous != ""
	case e.Worker != nil:
		return Message{Text: workerText(*e.Worker)}, verbose
	case e.Goodput != nil:
		return Message{Text: goodputText(*e.Goodput)}, verbose
	}
	return Message{}, false
}

// viewText describes a view change. Only the verbose form has the view's number and size.
func viewText(v View, verbose bool) string {
	text := v.Reason
	if v.RecoverSeconds > 0 {
		text = "next step after " + quantity.FormatSeconds(v.RecoverSeconds)
	}
	if !verbose {
		return text
	}
	if v.RecoverSeconds == 0 && v.Members != nil {
		text = quantity.Count(len(v.Members), "worker") + ": " + text
	}
	return fmt.Sprintf("view %d: %s", v.Number, text)
}

func leaderText(l Leader) string {
	text := fmt.Sprintf("coordinator %s (%s) is the leader", l.ID, l.Address)
	if l.Previous != "" && l.Previous != l.ID {
		text += " after " + l.Previous
	}
	if l.Seconds > 0 {
		text += fmt.Sprintf("; leader election took %s", quantity.FormatSeconds(l.Seconds))
	}
	return text
}

// workerText formats a worker's statistics. "each" is the time per shard, and "ring wait" is the time per step
// that the other workers wait for this one.
func workerText(w Worker) string {
	text := fmt.Sprintf("%s: %s, %s each, %s images/s, %s, ring wait %.0f ms, all-reduce %.0f ms (%.0f%% overlapped)",
		w.Name, quantity.Count(len(w.Shards), "shard"), quantity.FormatSeconds(w.ShardSeconds), formatRate(w.ImagesPerSecond), quantity.FormatMemory(w.MemoryBytes),
		1000*w.ArrivalSkew, 1000*w.ReduceSeconds, 100*w.ReduceHidden)
	if g := w.GPU; g != nil {
		text += fmt.Sprintf(", %s of %s GPU memory used", quantity.FormatMemory(g.UsedBytes), quantity.FormatMemory(g.TotalBytes))
		if g.Busy != nil {
			text += fmt.Sprintf(", utilization %.0f%%", 100**g.Busy)
		}
	}
	return text
}

// goodputText formats the goodput, and the median and 99th percentile of the times to detect a fault and to
// recover from it.
func goodputText(g GoodputReport) string {
	text := fmt.Sprintf("goodput %.1f%%: %s steps of %s in %s, %s", 100*g.Fraction, humanize.Comma(int64(g.CommittedSteps)), quantity.FormatSeconds(g.StepSeconds),
		quantity.FormatSeconds(g.WallSeconds), quantity.Count(g.Faults, "fault"))
	if g.Faults > 0 {
		text += fmt.Sprintf(", detected after %s (p99 %s), next step after %s (p99 %s)",
			quantity.FormatSeconds(g.DetectMedian), quantity.FormatSeconds(g.DetectP99),
			quantity.FormatSeconds(g.RecoverMedian), quantity.FormatSeconds(g.RecoverP99))
	}
	return text
}

// goodputSummary returns the summary's line on goodput and faults. It omits the goodput if that is
// unknown.
func goodputSummary(g GoodputReport) string {
	text := "goodput      "
	if g.StepSeconds > 0 {
		text += fmt.Sprintf("%.1f%%, ", 100*g.Fraction)
	} else {
		text = "faults       "
	}
	switch {
	case g.Faults > 0:
		text += quantity.Count(g.Faults, "fault") + " survived"
	case g.StepSeconds > 0:
		text += "no faults"
	default:
		text += "none"
	}
	if g.RecoverMedian > 0 {
		text += fmt.Sprintf(", next step after %s", quantity.FormatSeconds(g.RecoverMedian))
	}
	return text
}
