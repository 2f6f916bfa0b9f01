package cli

import "mp/run/metrics"

// TrackProgress adapts a progress bar to a callback that reports cumulative progress. The first report
// creates the bar with newBar, because it supplies the total. end finishes the bar, if there is
// one.
func TrackProgress(title string, newBar func(title string, total int64) *metrics.Progress) (report func(done, total int64), end func()) {
	var bar *metrics.Progress
	var last int64
	report = func(done, total int64) {
		if bar == nil {
			bar = newBar(title, total)
		}
		bar.Add(done - last)
		last = done
	}
	end = func() {
		if bar != nil {
			bar.Finish()
		}
	}
	return report, end
}

// IntProgress adapts a progress callback from int64 to int.
func IntProgress(report func(done, total int64)) func(done, total int) {
	return func(done, total int) { report(int64(done), int64(total)) }
}
