package bench

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"

	"mp/internal/median"
)

// unitThroughput is the unit of the rows that compare mp with a peer.
const unitThroughput = "images/s"

// variant is a program and configuration in a comparison.
type variant struct {
	name    string
	spec    stepSpec
	command func(spec string) *exec.Cmd // builds one rank's process from its stepSpec as JSON
	isPeer  bool                        // not mp: if it fails, the comparison continues without it
}

func newVariant(name string, spec stepSpec, command func(spec string) *exec.Cmd) variant {
	return variant{name: name, spec: spec, command: command}
}

func newPeer(name string, spec stepSpec, command func(spec string) *exec.Cmd) variant {
	return variant{name: name, spec: spec, command: command, isPeer: true}
}

// measure runs one process per rank and returns their timings.
func (s variant) measure() (measurement, error) {
	printed, err := measureRanks(max(s.spec.Workers, 1), s.command, func(rank int, dir string) any {
		s.spec.Rank = rank
		s.spec.Dir = dir
		return s.spec
	})
	if err != nil {
		return nil, err
	}

	m := make(measurement, len(printed))
	for rank := range m {
		if json.Unmarshal(printed[rank], &m[rank]) != nil || len(m[rank].Seconds) == 0 {
			return nil, fmt.Errorf("rank %d printed no timings: %.100q", rank, printed[rank])
		}
	}
	return m, nil
}

func (s variant) wrapError(err error) error {
	return fmt.Errorf("measure %s %s, %s: %w", s.spec.Model, s.spec.Mode, s.name, err)
}

// variantResults holds a variant's measurements, or the reason why a peer has none.
type variantResults struct {
	variant
	measurements []measurement // one per repetition
	failure      error
}

func (s variantResults) values(of func(measurement) float64) []float64 {
	values := make([]float64, len(s.measurements))
	for i, m := range s.measurements {
		values[i] = of(m)
	}
	return values
}

// throughputs returns the images per second of each repetition. seconds extracts the step duration.
func (s variantResults) throughputs(seconds func(measurement) float64) []float64 {
	return s.values(func(m measurement) float64 { return float64(s.spec.Batch) / seconds(m) })
}

// compareWith returns the throughput of s relative to a baseline. If that has failed, the row has the cause and no ratio.
func (s variantResults) compareWith(baseline variantResults, name string, seconds func(measurement) float64) Row {
	ours := s.throughputs(seconds)
	if baseline.failure != nil {
		return Row{Name: name, Value: median.Of(ours), Unit: unitThroughput, Baseline: describeFailure(baseline.name, baseline.failure)}
	}
	return throughputRow(name, ours, baseline.name, baseline.throughputs(seconds))
}

func describeFailure(peer string, cause error) string {
	return fmt.Sprintf("%s failed: %v", peer, cause)
}

// compare returns the results of each variant, from new processes for each repetition.
func compare(repetitions int, variants ...variant) ([]variantResults, error) {
	return alternate(repetitions, variants, func(i int) (measurement, error) { return variants[i].measure() })
}

// alternate measures the variants in rotating order, so that a change in the machine's speed affects all of them.
func alternate(repetitions int, variants []variant, measure func(variant int) (measurement, error)) ([]variantResults, error) {
	all := make([]variantResults, len(variants))
	for i, v := range variants {
		all[i].variant = v
	}

	for repetition := range repetitions {
		for turn := range all {
			i := (repetition + turn) % len(all)
			results := &all[i]
			if results.failure != nil {
				continue
			}
			m, err := measure(i)
			switch {
			case err == nil:
				results.measurements = append(results.measurements, m)
			case results.isPeer:
				results.measurements = nil
				results.failure = err
			default:
				return nil, results.wrapError(err)
			}
		}
	}
	return all, nil
}

// medianRatio returns the median of a[i]/b[i] over the positive b[i], or 0 if there are none.
func medianRatio(a, b []float64) float64 {
	var r []float64
	for i := range a {
		if b[i] > 0 {
			r = append(r, a[i]/b[i])
		}
	}
	return median.Of(r)
}

// throughputRow returns a result that compares mp's images per second (ours) with a baseline's
// (theirs). Both have one value per repetition.
func throughputRow(name string, ours []float64, baseline string, theirs []float64) Row {
	return Row{
		Name: name, Value: median.Of(ours), Unit: unitThroughput,
		Ratio: medianRatio(ours, theirs), Baseline: fmt.Sprintf("%s %.5g", baseline, median.Of(theirs)),
	}
}

// pickFastestPeer returns the row with the lowest ratio, and adds the failures of other peers to its baseline.
func pickFastestPeer(rows []Row) Row {
	fastest := 0
	for i, row := range rows {
		isFaster := row.Ratio < rows[fastest].Ratio || rows[fastest].Ratio == 0
		if row.Ratio > 0 && isFaster {
			fastest = i
		}
	}

	picked := rows[fastest]
	for i, row := range rows {
		if row.Ratio == 0 && i != fastest {
			picked.Baseline += "; " + row.Baseline
		}
	}
	return picked
}

// requireComparison returns the rows of a benchmark, or an error if all its peers have failed.
func requireComparison(ctx context.Context, rows []Row) ([]Row, error) {
	if err := ctx.Err(); err != nil { // an interrupt kills the peers
		return nil, err
	}
	isComparison := func(row Row) bool { return row.Unit == unitThroughput && row.Ratio > 0 }
	if len(rows) > 0 && !slices.ContainsFunc(rows, isComparison) {
		return nil, fmt.Errorf("compare %s: %s", rows[0].Name, rows[0].Baseline)
	}
	return rows, nil
}
