package launch

import (
	"context"
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"slices"

	"mp/data"
	"mp/data/layout"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/internal/fraction"
	"mp/internal/lists"
)

// poolExtraData packs several sources of --extra-data into one pack in the user's cache, without a
// pack for each. usedBefore selects the pack of a resumed run, and may be nil.
func (b *builder) poolExtraData(ctx context.Context, paths []string, usedBefore func(*pack.Pack) bool) (*pack.Pack, error) {
	train := b.Data.Train
	folders := PackFolders(b.Spec.Data)
	parent := filepath.Join(folders[len(folders)-1], pack.ExtraFolder)
	if p := openConcatenated(parent, usedBefore); p != nil {
		return p, nil
	}

	o, err := b.extraPackOptions(false)
	if err != nil {
		return nil, err
	}
	folder, stamp := locatePool(parent, paths, o, train)
	if p := openStampedPack(stamp, paths...); p != nil {
		return p, nil
	}

	pool := pack.Packs{ImageSize: train.ImageSize(), Store: pack.StoreRaw}
	var parts []layout.PoolPart
	var partClasses [][]string
	var allowed fraction.Allowance
	images := 0
	for _, path := range paths {
		source, p, err := b.findExtraSource(ctx, path, o, nil)
		if err != nil {
			return nil, err
		}

		part := layout.PoolPart{Path: path}
		var classes []string
		if p != nil {
			defer p.Close()
			if _, err := pack.Join(train, p); err != nil {
				return nil, fmt.Errorf("%s: %w", path, err)
			}
			part = p.AsPoolPart()
			classes = p.Classes()
		} else if part.Images, err = source.Root.List(data.Train); err != nil {
			return nil, err
		} else {
			pool = source
			classes = source.Root.Classes()
			part.Opaque8Bit = source.Root.IsOpaque8Bit()
			allowed.Count += source.SkipBad.Limit(part.Images.Len)
		}

		parts = append(parts, part)
		partClasses = append(partClasses, classes)
		images += part.Images.Len
	}
	if err := mapPartClasses(parts, partClasses, train.Classes()); err != nil {
		return nil, err
	}
	if b.exceedsDryRun(images) {
		return nil, notPackedError{images}
	}

	pool.Root = layout.Pool(train.Classes(), parts)
	pool.Folders = []string{folder}
	pool.SkipBad = allowed
	pool.Rebuild = stamp != ""
	pool.Name = b.Spec.Data
	pool.OnBuilt = func(path string) { RecordCachedDataset(b.Spec.Data, path) }
	p, err := pool.Open(ctx, data.Train)
	if err != nil {
		return nil, err
	}

	if err := pack.CheckPool(p, train, paths); err != nil {
		p.Close()
		return nil, err
	}
	if stamp != "" {
		writeStamp(stamp, p)
	}
	return p, nil
}

// mapPartClasses sets the ClassMap of each part. Parts whose numeric labels lack some classes are matched together.
func mapPartClasses(parts []layout.PoolPart, partClasses [][]string, names []string) error {
	numbers := slices.DeleteFunc(slices.Concat(partClasses...), func(class string) bool { return !naming.IsDigits(class) })
	slices.Sort(numbers)
	numbers = slices.Compact(numbers)
	positions, byPosition, _ := pack.MatchClasses(names, numbers) // the parts report their own errors

	for i, classes := range partClasses {
		classMap, _, err := pack.MatchClasses(names, classes)
		isNumeric := !slices.ContainsFunc(classes, func(class string) bool { return !naming.IsDigits(class) })
		if byPosition && isNumeric {
			classMap = lists.Map(classes, func(class string) int { return positions[slices.Index(numbers, class)] })
		} else if err != nil {
			return fmt.Errorf("%s: %w", parts[i].Path, err)
		}
		parts[i].ClassMap = classMap
	}
	return nil
}

// locatePool returns the folder of a pool in parent. If all sources are .npz files or packs, it also
// returns the path of a stamp file, as npzStampPath does.
func locatePool(parent string, paths []string, o PackOptions, train *pack.Pack) (folder, stamp string) {
	names := sha256.New()
	versions := sha256.New()
	hasVersions := true
	fmt.Fprintf(versions, "%q %d", train.Classes(), train.ImageSize())
	for _, path := range paths {
		version := npzStampPath(path, o)
		if p, err := pack.Open(path); err == nil {
			version = fmt.Sprintf("%x", p.Hash())
			p.Close()
		}
		fmt.Fprintf(names, "%q", reading.AbsoluteIfExists(path))
		fmt.Fprintf(versions, "%q", version)
		hasVersions = hasVersions && version != ""
	}

	folder = filepath.Join(parent, fmt.Sprintf("pool-%.8x", names.Sum(nil)))
	if !hasVersions {
		return folder, ""
	}
	return folder, filepath.Join(folder, fmt.Sprintf("%.8x.stamp", versions.Sum(nil)))
}
