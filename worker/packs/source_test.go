package packs

import (
	"context"
	"path/filepath"
	"strings"
	"testing"

	"mp/data/layout"
	"mp/data/pack"
	"mp/protocol/mppb"
)

// newTestSource returns a Source for a dataset's folder that packs with --store auto. opened counts
// how often it reads the images.
func newTestSource(d pack.Dataset, opened *int) *Source {
	dir := filepath.Dir(d.Train.Path())
	return &Source{Name: "--data here", Folders: []string{dir}, Open: func(context.Context, []byte) (pack.Packs, error) {
		*opened++
		root, err := layout.OpenMiniPlaces(dir)
		return pack.Packs{Root: root}, err
	}}
}

// repack packs a dataset's images into a folder in another encoding.
func repack(t *testing.T, d pack.Dataset, folder, store string) (out pack.Dataset) {
	t.Helper()
	root, err := layout.OpenMiniPlaces(filepath.Dir(d.Train.Path()))
	if err == nil {
		out.Train, out.Val, err = pack.Packs{Root: root, Folders: []string{folder}, Store: store}.OpenTrainVal(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closeAll(out.Packs()) })
	return out
}

func startWithSource(t *testing.T, s *Source, want pack.Dataset) *testLibrary {
	c := testCluster{}.config(&Cache{Dir: t.TempDir()})
	c.Source = s
	l := startLibrary(t, c, pack.Dataset{})
	l.SetNeeds([]*mppb.Need{{Job: "job", Data: Describe(want), Packing: []byte("{}")}})
	return l
}

func TestSourceTriesBothEncodings(t *testing.T) {
	t.Parallel()
	own := newTinyDataset(t, 1)
	want := repack(t, own, t.TempDir(), pack.StoreJPEG) // as on a machine with little memory
	l := startWithSource(t, newTestSource(own, new(int)), want)
	l.waitForStatus("job", "")
	l.checkValid("job", want)
	if !own.Train.IsAtPath() {
		t.Error("the folder's own pack was replaced")
	}
}

func TestSourceReusesExistingAndReplacedPacks(t *testing.T) {
	t.Parallel()
	own, opened := newTinyDataset(t, 1), 0
	s := newTestSource(own, &opened)
	now := repack(t, own, s.Folders[0], pack.StoreJPEG)
	for name, want := range map[string]pack.Dataset{"replaced": own, "present": now} {
		t.Run(name, func(t *testing.T) {
			l := startWithSource(t, s, want)
			l.waitForStatus("job", "")
			l.checkValid("job", want)
		})
	}
	if opened > 0 {
		t.Errorf("the images were read %d times", opened)
	}
}

func TestSourceBacksOffAfterMismatch(t *testing.T) {
	t.Parallel()
	other, opened, cache := newTinyDataset(t, 2), 0, &Cache{Dir: t.TempDir()}
	c := testCluster{}.config(cache)
	c.Source = newTestSource(newTinyDataset(t, 1), &opened)
	for range 2 {
		_, err := c.openDataset(t.Context(), pack.Dataset{}, &mppb.Need{Data: Describe(other), Packing: []byte("{}")})
		if err == nil || !strings.Contains(err.Error(), "--data here does not provide it: its val images differ") {
			t.Errorf("got %v", err)
		}
	}
	if all, _ := cache.List(); opened != 1 || len(all) > 0 {
		t.Errorf("the images were read %d times, want once; the cache has %v", opened, all)
	}
}
