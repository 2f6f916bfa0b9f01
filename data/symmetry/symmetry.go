// Package symmetry tests whether mirroring an image changes what its class looks like, as it does for digits and arrows.
// It must not import libtorch. Start reading at DependsOnDirection.
package symmetry

import (
	"context"
	"math"
	"slices"

	"mp/data"
)

const (
	maxSamples     = 2000
	minClassImages = 20 // a dataset of many classes gets more samples, up to maxClasses times this
	maxClasses     = 200
	folds          = 5

	// The evidence that mirroring harms, in standard deviations. Each class is a further chance of a false alarm.
	overallEvidence = 3
	classEvidence   = 4
)

// Images are the training images of a dataset.
type Images interface {
	data.Labeled
	// Thumbnail returns image i as RGB bytes [size size 3], or nil if it is damaged. It is safe for concurrent use.
	Thumbnail(i, size int) []byte
}

// sample has the features of an image and of its mirror image.
type sample struct {
	class, fold        int
	original, mirrored []float64
}

// DependsOnDirection reports whether a nearest-centroid classifier on thumbnails is significantly less accurate on mirrored
// images. If a class is as likely to look one way as the other, the expected difference is zero for any classifier. The only
// error is that of ctx.
func DependsOnDirection(ctx context.Context, images Images) (bool, error) {
	samples, classes, err := readSamples(ctx, images)
	if err != nil || len(samples) == 0 {
		return false, err
	}
	standardize(samples)

	var overall signTest
	byClass := make([]signTest, classes)
	for fold := range folds {
		centroids := computeCentroids(samples, classes, fold)
		for _, s := range samples {
			if s.fold != fold {
				continue
			}
			before := findNearest(centroids, s.original) == s.class
			after := findNearest(centroids, s.mirrored) == s.class
			overall.add(before, after)
			byClass[s.class].add(before, after)
		}
	}
	harmsClass := slices.ContainsFunc(byClass, func(t signTest) bool { return t.exceeds(classEvidence) })
	return harmsClass || overall.exceeds(overallEvidence), nil
}

// signTest counts the images that mirroring makes wrong and right (McNemar, 1947).
type signTest struct{ lost, gained float64 }

func (t *signTest) add(before, after bool) {
	if before && !after {
		t.lost++
	} else if after && !before {
		t.gained++
	}
}

func (t signTest) exceeds(deviations float64) bool {
	return t.lost-t.gained > deviations*math.Sqrt(t.lost+t.gained)
}

// readSamples returns distinct images of up to maxClasses classes, which it renumbers. Neighbours share a fold, because
// they may be versions of one photo, which the classifier would recognize only unmirrored.
func readSamples(ctx context.Context, images Images) (samples []sample, classes int, err error) {
	members := make([][]int, len(images.Classes()))
	for i := range images.Len() {
		if label := images.Label(i); label >= 0 && label < len(members) {
			members[label] = append(members[label], i)
		}
	}
	members = spread(members, maxClasses)

	var ids []int
	for class, all := range members {
		chosen := spread(all, max(maxSamples/len(members), minClassImages))
		for k := range chosen {
			samples = append(samples, sample{class: class, fold: k * folds / len(chosen)})
		}
		ids = append(ids, chosen...)
	}

	thumbnails := make([]string, len(ids))
	err = data.Parallel(ctx, len(ids), func(k int) {
		if rgb := images.Thumbnail(ids[k], size); rgb != nil {
			thumbnails[k] = string(rgb)
			samples[k].original = computeFeatures(rgb)
			samples[k].mirrored = computeFeatures(mirror(rgb))
		}
	})

	isSeen := map[string]bool{"": true}
	var distinct []sample
	for k, thumbnail := range thumbnails {
		if !isSeen[thumbnail] {
			distinct = append(distinct, samples[k])
		}
		isSeen[thumbnail] = true
	}
	return distinct, len(members), err
}

// spread returns up to n evenly spaced items.
func spread[T any](items []T, n int) []T {
	chosen := make([]T, min(n, len(items)))
	for k := range chosen {
		chosen[k] = items[k*len(items)/len(chosen)]
	}
	return chosen
}

// standardize divides each feature by its deviation over both directions.
func standardize(samples []sample) {
	const minDeviation = 0.02 // of features from 0 to 1, so that the noise of a constant one stays small
	n := 2 * float64(len(samples))
	for f := range samples[0].original {
		var sum, squares float64
		for _, s := range samples {
			sum += s.original[f] + s.mirrored[f]
			squares += s.original[f]*s.original[f] + s.mirrored[f]*s.mirrored[f]
		}
		deviation := math.Sqrt(max(squares/n-sum*sum/(n*n), 0)) + minDeviation
		for _, s := range samples {
			s.original[f] /= deviation
			s.mirrored[f] /= deviation
		}
	}
}

// computeCentroids returns the mean features of each class outside a fold, or nil for a class without such samples.
func computeCentroids(samples []sample, classes, fold int) [][]float64 {
	centroids := make([][]float64, classes)
	counts := make([]float64, classes)
	for _, s := range samples {
		if s.fold == fold {
			continue
		}
		if centroids[s.class] == nil {
			centroids[s.class] = make([]float64, len(s.original))
		}
		counts[s.class]++
		for f, v := range s.original {
			centroids[s.class][f] += (v - centroids[s.class][f]) / counts[s.class]
		}
	}
	return centroids
}

func findNearest(centroids [][]float64, features []float64) (nearest int) {
	shortest := math.Inf(1)
	for class, centroid := range centroids {
		var distance float64
		for f, v := range centroid {
			distance += (v - features[f]) * (v - features[f])
		}
		if centroid != nil && distance < shortest {
			shortest = distance
			nearest = class
		}
	}
	return nearest
}
