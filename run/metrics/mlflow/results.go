package mlflow

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"math"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"mp/internal/jobstate"
	"mp/internal/lists"
	"mp/run/checkpoint"
	"mp/run/stored"
)

// number is a metric's value. The server writes those that are not finite as strings.
type number float64

func (n number) MarshalJSON() ([]byte, error) {
	if math.IsNaN(float64(n)) {
		return []byte(`"NaN"`), nil
	}
	return json.Marshal(float64(n))
}

func (n *number) UnmarshalJSON(text []byte) error {
	value, err := strconv.ParseFloat(strings.Trim(string(text), `"`), 64)
	*n = number(value)
	return err
}

// figures are the accuracies of one attack or worst case.
type figures struct {
	values map[string]number // by name, such as robust_top1; without NaN
	origin origin
}

// remoteResult is a result on the server.
type remoteResult struct {
	figures
	sent int64 // timestamp of its newest value, when the run was opened
}

// listResults returns the current attacks and worst cases of a run, by key.
func (c *runCopy) listResults() map[string]figures {
	all := map[string]figures{}
	add := func(w stored.WorstCase, attacks string, values map[string]number) {
		all[c.namer().formatKey(w, attacks)] = figures{values: values, origin: c.describeOrigin(w)}
	}

	worstCases, _ := c.results.ListWorstCases(stored.Filter{})
	for _, w := range worstCases {
		algorithms := lists.GroupBy(w.Attacks, stored.Attack.Key)
		if len(algorithms) > 1 || w.IsUnion() {
			names := lists.Map(algorithms, func(same []stored.Attack) string { return nameAttack(same[0]) })
			add(w, worstCasePrefix+strings.Join(names, " "), map[string]number{"clean_top1": number(w.Clean), "robust_top1": number(w.Robust)})
		}
		if w.IsUnion() {
			continue
		}
		for _, seeds := range algorithms {
			one := stored.WorstCase{Conditions: w.Conditions, Attacks: seeds}
			values := map[string]number{"clean_top1": number(seeds[0].Clean1), "robust_top1": number(stored.ComputeRobust(seeds))}
			if len(seeds) == 1 {
				values["attacked_top1"] = number(seeds[0].Attacked)
			}
			add(one, nameAttack(seeds[0]), values)
		}
	}
	return all
}

// listChanges returns the results that the server must get, by key. One that no longer counts has no values.
// Those that only another copy of the run can judge are left alone.
func (x *export) listChanges(c *runCopy) map[string]figures {
	current := c.listResults()
	changes := map[string]figures{}
	for key, own := range current {
		remote := x.results[key]
		if remote == nil {
			changes[key] = own
			continue
		}
		isSent := maps.Equal(own.values, remote.values) && own.origin.encode() == remote.origin.encode()
		if !isSent && c.mayReplace(remote, own.origin) {
			changes[key] = own
		}
	}

	for key, remote := range x.results {
		if _, isCurrent := current[key]; isCurrent || len(remote.values) == 0 {
			continue
		}
		if c.isObsolete(key, remote) {
			changes[key] = figures{origin: c.describeRemoval(key, remote.origin)}
		}
	}
	return changes
}

// sendResults sends the results that have changed. MLflow cannot delete a metric, and shows the newest value of its
// highest step. So all have step 0, and one that no longer counts becomes NaN.
func (e *Exporter) sendResults(ctx context.Context) error {
	x := e.export
	changes := x.listChanges(x.readCopy(e.server.Dir))
	now := max(time.Now().UnixMilli(), x.resultTime+1)

	for keys := range slices.Chunk(slices.Sorted(maps.Keys(changes)), maxTags) {
		var tags []keyValue
		var points []metric
		for _, key := range keys {
			next := changes[key]
			tags = append(tags, keyValue{formatOriginTag(key), next.origin.encode()})
			for name, value := range next.values {
				points = append(points, metric{Key: key + name, Value: value, Timestamp: now})
			}
			for name := range cmp.Or(x.results[key], &remoteResult{}).values {
				if _, ok := next.values[name]; !ok {
					points = append(points, metric{Key: key + name, Value: number(math.NaN()), Timestamp: now})
				}
			}
			x.results[key] = &remoteResult{figures: next}
		}

		x.resultTime = now
		if err := e.server.post(ctx, "runs/log-batch", map[string]any{"run_id": x.runID, "metrics": points, "tags": tags}, &struct{}{}); err != nil {
			return err
		}
	}
	return nil
}

// noteRemoteResults records the results that the server has. x.tags must be set.
func (x *export) noteRemoteResults(latest []remoteMetric) {
	x.results = map[string]*remoteResult{}
	for _, m := range latest {
		if !strings.HasPrefix(m.Key, resultPrefix) {
			continue
		}
		key, name := path.Split(m.Key)
		if x.results[key] == nil {
			x.results[key] = &remoteResult{figures: figures{values: map[string]number{}, origin: decodeOrigin(x.tags[formatOriginTag(key)])}}
		}

		r := x.results[key]
		timestamp, _ := m.Timestamp.Int64() // without one, the clock decides
		r.sent = max(r.sent, timestamp)
		x.resultTime = max(x.resultTime, timestamp)
		if !math.IsNaN(float64(m.Value)) {
			r.values[name] = m.Value
		}
	}
}

// SyncStored is Exporter.Sync for a run of mp train that no coordinator exports. It sets c.UIDs.
func SyncStored(ctx context.Context, c Config) error {
	info, err := checkpoint.ReadRunInfo(c.Dir)
	if err != nil {
		return err
	}
	if c.Dir, err = filepath.Abs(c.Dir); err != nil { // its last element names the run
		return err
	}
	c.UIDs = append(info.Previous, cmp.Or(info.UID, filepath.Base(c.Dir))) // early releases have none
	e, err := New(c)
	if err != nil {
		return err
	}

	logged := stored.ReadLoggedState(c.Dir)
	statuses := map[string]string{jobstate.Done: Finished, jobstate.Failed: Failed, jobstate.Canceled: Killed}
	return e.Sync(ctx, End{Status: statuses[logged.State], Time: logged.Since})
}
