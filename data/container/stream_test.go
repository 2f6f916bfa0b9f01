package container

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
)

const (
	testStreams    = 200
	imagesOfStream = 20
	testImageBytes = 100
	testBytes      = testStreams * imagesOfStream * testImageBytes
)

// padName returns the content of an image. Some are shorter, so that not all spools have rows of one size.
func padName(name string) string {
	return fmt.Sprintf("%*s", testImageBytes-strings.Count(name, "77"), name)
}

// newStreamedDataset returns a dataset whose images are their padded names. It counts the scans of its streams.
func newStreamedDataset(t *testing.T, scans *int) (d *Dataset, names []string) {
	p := &partition{name: "a"}
	p.read = p.readStreams
	d = &Dataset{partitions: map[string]*partition{p.name: p}}
	d.spools.dir = t.TempDir()

	for i := range testStreams * imagesOfStream {
		names = append(names, fmt.Sprint("a/", i))
	}
	for own := range slices.Chunk(slices.Clone(names), imagesOfStream) {
		scan := func(emit func([]byte) error) error {
			*scans++
			for _, name := range own {
				if err := emit([]byte(padName(name))); err != nil {
					return err
				}
			}
			return nil
		}
		p.streams = append(p.streams, &stream{cache: &d.spools, scan: scan, first: p.count, count: len(own), bytes: testBytes / testStreams})
		p.count += len(own)
	}
	return d, names
}

func TestStreamsAreScannedOnceInBoundedSpace(t *testing.T) {
	limits := spoolLimits{memory: testBytes / 8, disk: testBytes / 4}
	for name, c := range map[string]struct {
		percent, passes, wantScans int
		isShuffled, isUnplanned    bool
		wantDisk                   int64
	}{
		"storage order":               {percent: 100, passes: 1, wantScans: 1},
		"shuffled selection":          {percent: 20, passes: 1, isShuffled: true, wantScans: 1, wantDisk: testBytes / 5},
		"several passes":              {percent: 20, passes: 3, isShuffled: true, wantScans: 1, wantDisk: testBytes / 5},
		"one scan for each window":    {percent: 100, passes: 1, isShuffled: true, wantScans: 5, wantDisk: limits.disk},
		"evicted spools are refilled": {percent: 100, passes: 2, isUnplanned: true, wantScans: 2, wantDisk: limits.disk},
	} {
		t.Run(name, func(t *testing.T) {
			scans := 0
			d, names := newStreamedDataset(t, &scans)
			d.spools.maxBytes = limits.disk
			if c.isShuffled {
				rand.New(rand.NewPCG(1, 2)).Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
			}
			names = names[:len(names)*c.percent/100]

			if c.passes == 1 {
				d.Plan(names, OnePass)
			} else if !c.isUnplanned {
				d.Plan(names, SeveralPasses)
			}
			var peak spoolLimits
			for _, name := range slices.Repeat(names, c.passes) {
				if got, err := d.Append(nil, name); string(got) != padName(name) {
					t.Fatalf("%s: got %q, %v", name, got, err)
				}
				peak.memory = max(peak.memory, d.spools.used.memory)
				peak.disk = max(peak.disk, d.spools.used.disk)
			}

			if scans > c.wantScans*testStreams {
				t.Errorf("got %d scans of %d streams, want at most %d of each", scans, testStreams, c.wantScans)
			}
			if peak.memory > limits.memory {
				t.Errorf("got %d bytes in memory, want at most %d", peak.memory, limits.memory)
			}
			if peak.disk > c.wantDisk {
				t.Errorf("got %d bytes on disk, want at most %d", peak.disk, c.wantDisk)
			}
			if c.passes == 1 && d.spools.used != (spoolLimits{}) {
				t.Errorf("%+v are in use after the only pass", d.spools.used)
			}
			if left, _ := os.ReadDir(d.spools.dir); len(left) > 0 {
				t.Errorf("left %v behind", left)
			}
		})
	}
}

func TestKeptImagesStayWithinTheirLimits(t *testing.T) {
	scans := 0
	d, names := newStreamedDataset(t, &scans)
	d.spools.maxBytes = testBytes / 2 // and half as much memory
	d.Keep(names)

	for range 2 {
		d.Plan(names, OnePass)
		for _, name := range names {
			if got, err := d.Append(nil, name); string(got) != padName(name) {
				t.Fatalf("%s: got %q, %v", name, got, err)
			}
		}
	}
	if want := testStreams + testStreams/4; scans != want {
		t.Errorf("got %d scans, want %d", scans, want)
	}
}

func TestKeptImageOfCorruptStreamIsRejected(t *testing.T) {
	d, names := newStreamedDataset(t, new(int))
	s := d.partitions["a"].streams[0]
	intact := s.scan
	s.scan = func(emit func([]byte) error) error { return errors.Join(intact(emit), errors.New("wrong checksum")) }

	d.Keep(names)
	for _, name := range names[:2] {
		if _, err := d.Append(nil, name); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: got %v, want ErrCorrupt", name, err)
		}
	}
}
