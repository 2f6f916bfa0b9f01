package pack

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"time"

	"mp/data"
	"mp/data/layout"
	"mp/internal/atomicfile"
	"mp/internal/perm"
	"mp/ops/pixel"
)

const (
	// scanCacheSamples is the number of files whose size and modification time are part of a cached
	// scan's lookup key.
	scanCacheSamples = 2000
	// slowScan is the duration above which a scan's result is cached.
	slowScan = 200 * time.Millisecond
)

var (
	jpegExtension   = regexp.MustCompile(`(?i)^\.(jpe?g|jpe|jfif)$`)
	errNotInspected = errors.New("the images have not been inspected")
)

// splitContent is the result of an inspection.
type splitContent struct {
	pixel.Content
	MultiFrame int    `json:"multi_frame"` // number of files with several pages or frames
	Example    string `json:"example"`     // the first of them by name
}

// cachedContent is the file that caches an inspection.
type cachedContent struct {
	Key string `json:"key"`
	splitContent
}

// inspection checks all images of a split for transparency, 16-bit values and further frames. It ignores
// unreadable images, which packing reports.
type inspection struct {
	packs  Packs
	split  data.Split
	images layout.List
	key    string // of the cache

	mu        sync.Mutex
	isPending []bool // by image; nil once found is complete
	pending   int
	found     splitContent
}

// startInspection reads no image. The inspection is complete if an index or a cache has its result.
func (s Packs) startInspection(split data.Split) *inspection {
	x := &inspection{packs: s, split: split}
	x.found, _ = layout.Remember(s.Root, x.nameFact(), func() (splitContent, error) {
		if !s.Root.IsOpaque8Bit() {
			x.listPending()
		}
		if x.pending > 0 && !x.readCache() {
			return splitContent{}, errNotInspected
		}
		x.isPending = nil
		return x.found, nil
	})
	return x
}

func (x *inspection) isComplete() bool { return x.isPending == nil }

func (x *inspection) nameFact() string { return "content " + string(x.split) }

func (x *inspection) locateCache(folder string) string {
	return filepath.Join(folder, x.packs.prefixIn(folder)+".mp-content-"+string(x.split))
}

// listPending selects the images that are not named like JPEG files, and computes their key.
func (x *inspection) listPending() {
	x.images, _ = x.packs.Root.List(x.split) // Open reports an invalid list
	x.isPending = make([]bool, x.images.Len)
	for i := range x.isPending {
		if !jpegExtension.MatchString(filepath.Ext(x.images.Entry(i).Name)) {
			x.isPending[i] = true
			x.pending++
		}
	}

	key := sha256.New()
	key.Write([]byte("frames\n")) // scans that did not count them have another key
	hashed := 0
	for i, isPending := range x.isPending {
		if !isPending {
			continue
		}
		key.Write([]byte(x.images.Entry(i).Name + "\n"))
		if hashed%(x.pending/scanCacheSamples+1) == 0 {
			key.Write(statFile(x.images.Source(i).File()).stamp(0).appendTo(nil))
		}
		hashed++
	}
	x.key = fmt.Sprintf("%x", key.Sum(nil))
}

func (x *inspection) readCache() (isCached bool) {
	for _, folder := range x.packs.Folders {
		var cached cachedContent
		text, err := os.ReadFile(x.locateCache(folder))
		if err == nil && json.Unmarshal(text, &cached) == nil && cached.Key == x.key {
			x.found = cached.splitContent
			return true
		}
	}
	return false
}

// writeCache writes to the first writable folder.
func (x *inspection) writeCache() {
	text, _ := json.Marshal(cachedContent{Key: x.key, splitContent: x.found})
	mode := perm.File
	if x.found.Example != "" { // the name of an image that may be private
		mode = perm.PrivateFile
	}
	for _, folder := range x.packs.Folders {
		if os.MkdirAll(folder, perm.Dir) == nil && atomicfile.Write(x.locateCache(folder), text, mode) == nil {
			return
		}
	}
}

// addFile inspects image i if it is pending, and returns the content so far. Calls for different images may be concurrent.
func (x *inspection) addFile(i int, file []byte) (all pixel.Content, hasChanged bool) {
	if x.isComplete() || !x.isPending[i] {
		return pixel.Content{}, false
	}
	own := pixel.Survey(file)
	isMultiFrame := pixel.HasSeveralFrames(file)

	x.mu.Lock()
	defer x.mu.Unlock()
	x.isPending[i] = false
	x.pending--
	if isMultiFrame {
		name := x.images.Entry(i).Name
		x.found.MultiFrame++
		x.found.Example = min(cmp.Or(x.found.Example, name), name)
	}

	before := x.found.Content
	x.found.Content = before.Merge(own)
	return x.found.Content, x.found.Content != before
}

func (x *inspection) readImage(i int) error {
	file, err := x.images.Source(i).Append(nil)
	if err != nil && !errors.Is(err, data.ErrData) {
		return err
	}
	x.addFile(i, file)
	return nil
}

// finish reads the pending images, and caches the result if that was slow.
func (x *inspection) finish(ctx context.Context) error {
	if x.isComplete() {
		return nil
	}
	report, end := x.packs.startProgress("inspect " + string(x.split))
	defer end()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)

	start := time.Now()
	total := x.pending
	_ = data.Parallel(ctx, x.images.Len, func(i int) { // ctx has the error
		if !x.isPending[i] {
			return
		}
		if err := x.readImage(i); err != nil {
			stop(err)
		}
		if time.Since(start) > 5*slowScan {
			x.mu.Lock()
			defer x.mu.Unlock()
			report(total-x.pending, total)
		}
	})
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	x.isPending = nil
	if time.Since(start) >= slowScan {
		x.writeCache()
	}
	_, err := layout.Remember(x.packs.Root, x.nameFact(), func() (splitContent, error) { return x.found, nil })
	return err
}
