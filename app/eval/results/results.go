// Package results evaluates runs for the Results tab of the web page: it implements web.Evaluator. It caches the
// predictions in the run's report folder, and reads images from the dataset on request.
//
// Start reading at Evaluator.Evaluate.
package results

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"

	"mp/app/eval"
	"mp/data"
	"mp/data/container"
	"mp/internal/fspath"
	"mp/internal/shell"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/metrics/classification"
	"mp/run/result"
	"mp/run/web"
)

// Evaluator evaluates runs on their training, validation or test images.
type Evaluator struct {
	Host    eval.Host
	Options eval.Options // the weights and the input size
	Dataset string       // empty: each run's own
	Batch   int
}

// Evaluate returns a run's predictions for a split. It runs the model only if the weights or the images differ
// from those of r.Previous and of the cache. If the dataset is missing, it returns the last results without images.
func (v Evaluator) Evaluate(ctx context.Context, r web.ResultsRequest) (*web.Results, error) {
	if err := checkpoint.CheckRunVersion(r.Dir); err != nil {
		return nil, err
	}
	if _, err := checkpoint.Select(r.Dir, v.Options.Weights, checkpoint.WeightsBest); err != nil {
		return nil, fmt.Errorf("the run has no checkpoint to evaluate; reload the page once it has finished an epoch: %w", err)
	}

	spec, err := run.Spec(r.Dir)
	if err != nil {
		return nil, err
	}
	dataset := cmp.Or(v.Dataset, run.LocateDataset(r.Dir, spec.Data))
	found := fspath.Exists(dataset)
	if !found {
		return recallWithoutImages(r, dataset)
	}

	o := v.Options
	o.Data = []string{dataset}
	o.Split = data.Split(r.Split)
	o.Labels = eval.RequireLabels
	opened, err := eval.Open(ctx, v.Host, o, o.Files([]string{r.Dir}))
	if err != nil {
		return nil, adviseOnDataset(r.Dir, dataset, err)
	}
	if len(opened.Images) == 0 {
		opened.Close()
		return nil, adviseOnDataset(r.Dir, dataset, fmt.Errorf("split %s has no images", r.Split))
	}

	source := &imageSource{spec: spec, images: opened.Images}
	runtime.AddCleanup(source, (*eval.Session).Close, opened) // requests may read its packs as long as they hold the results
	if source.session, err = opened.Subset(0); err != nil {
		return nil, adviseOnDataset(r.Dir, dataset, err)
	}

	results, err := v.predictUnlessCached(ctx, r, source.session)
	if err != nil {
		return nil, err
	}
	results.Source = source
	results.Attack = source.describeAttack()
	results.HasTest = opened.HasTestSplit()
	results.Warnings = slices.Concat(v.describeChanges(r, dataset, source, &results), results.Warnings)
	return &results, nil
}

// commandWithData returns the command that shows a run with its dataset in another place.
func commandWithData(run string) string { return shell.Command("mp ui {} --data DIR", run) }

// adviseOnDataset adds a remedy to an error about a dataset that no longer fits its run.
func adviseOnDataset(run, dataset string, err error) error {
	if errors.Is(err, checkpoint.ErrFormat) || errors.Is(err, context.Canceled) {
		return err
	}
	return fmt.Errorf("%w.\nIf the dataset %s has changed since training, restore it and reload the page, or pass a copy of the original: %s",
		err, dataset, commandWithData(run))
}

// recallWithoutImages returns the cached results of a run whose dataset is missing.
func recallWithoutImages(r web.ResultsRequest, dataset string) (*web.Results, error) {
	problem := fmt.Sprintf("dataset %s was not found. If it is in another place, stop mp ui and pass its location: %s", dataset, commandWithData(r.Dir))
	results := readCache(r)
	if results == nil {
		return nil, errors.New("the " + problem)
	}
	results.Warnings = append([]string{"these are the results of an earlier evaluation, without images, because the " + problem}, results.Warnings...)
	return results, nil
}

// predictUnlessCached returns the session's results, with only the warnings of the evaluation itself.
func (v Evaluator) predictUnlessCached(ctx context.Context, r web.ResultsRequest, s *eval.Session) (web.Results, error) {
	version, err := computeVersion(ctx, s)
	if err != nil {
		return web.Results{}, err
	}

	if r.Previous != nil && r.Previous.Version == version {
		if source, ok := r.Previous.Source.(*imageSource); ok {
			results := *r.Previous
			results.Warnings = source.session.Warnings
			s.Warnings = source.session.Warnings
			return results, nil
		}
	}

	if cached := readCache(r); cached != nil && cached.Version == version && cached.Images[len(cached.Images)-1].ID < len(s.Images) {
		s.Warnings = cached.Warnings
		return *cached, nil
	}

	results, err := v.predict(ctx, s, r.Progress)
	if err != nil {
		return web.Results{}, err
	}
	results.Version = version
	if err := writeCache(r, results); err != nil {
		v.Host.Warn(fmt.Sprintf("the results are not cached: %v", err))
	}
	return results, nil
}

// predict runs the network on all images of the session.
func (v Evaluator) predict(ctx context.Context, s *eval.Session, progress func(done, total int)) (web.Results, error) {
	spec, _ := s.Networks[0].Job()
	ensemble, err := s.LoadEnsemble(ctx, eval.Inference{Conv: spec.Conv})
	if err != nil {
		return web.Results{}, err
	}
	defer ensemble.Close()

	total := len(s.Images)
	collector := classification.NewCollector(s.Outputs(), total)
	progress(0, total)
	s.PrepareHeldOutCheck()
	eval.PlanReads(s.Images, container.SeveralPasses)
	err = s.Batches(ctx, v.Batch, func(b eval.Batch) error {
		logits, err := ensemble.Logits(ctx, b)
		if err == nil {
			err = collector.Add(logits[0], b.Labels())
		}
		progress(len(collector.Predictions), total)
		return err
	})

	if errors.Is(err, classification.ErrNonFinite) {
		err = fmt.Errorf("%w: training probably diverged; train again with a lower --lr", err)
	}
	if err == nil {
		err = s.CheckUnreadable()
	}
	if err == nil {
		err = s.CheckHeldOut(ctx)
	}
	if err != nil {
		return web.Results{}, err
	}

	m := s.Measurement()
	results := web.Results{Description: m.WeightsText() + "; " + m.Spec.String(), Summary: collector.Summarize(s.Classes), Warnings: s.Warnings}
	pairs := make([][2]int, len(s.Images))
	for i, p := range collector.Predictions {
		results.Images = append(results.Images, web.ResultImage{ID: int(s.Images[i].ID), Name: s.Images[i].DisplayName(), Prediction: p})
		pairs[i] = [2]int{p.Label, p.Predicted}
	}
	for _, c := range result.CountCells(pairs) {
		results.Cells = append(results.Cells, [3]int{c.Label, c.Predicted, c.Count})
	}
	return results, nil
}
