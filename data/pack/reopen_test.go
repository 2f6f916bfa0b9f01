package pack

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mp/data"
	"mp/data/datatest"
	"mp/data/input"
	"mp/data/layout"
	"mp/data/layout/reading"
)

func writeShards(t *testing.T, shards, perShard int) string {
	dir := t.TempDir()
	for i := range shards {
		datatest.WriteFile(t, dir, fmt.Sprintf("train-%04d.tar", i), datatest.Shard(t, i*perShard, perShard))
	}
	return dir
}

// openForTraining does with a dataset what training does, and returns all that it learns. The packs and the index are in out.
func openForTraining(t *testing.T, dir, out string, o reading.Options) string {
	t.Helper()
	o.IndexFolders, o.SaveIndex = []string{out}, true
	root := must(layout.Open(t.Context(), dir, o))
	s := Packs{Root: root, Folders: []string{out}, Val: input.Default(16), Conversion: input.Conversion{Background: input.White, PixelRange: input.Auto}}
	train, val, err := s.OpenTrainVal(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer Dataset{Train: train, Val: val}.Close()
	return fmt.Sprintln(root.Summary(), root.Description(), root.Fields(), root.Origin(data.Val), root.HasValidation(), s.HasPhotos(),
		must(s.DatasetInfo(data.Train)), must(CountValDuplicates(t.Context(), root, train)), train.Hash(), val.Hash())
}

func TestReopeningReadsNoShard(t *testing.T) {
	dir := writeShards(t, 3, 400)
	want := openForTraining(t, dir, dir, reading.Options{})
	events := must(unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC))
	defer unix.Close(events)
	must(unix.InotifyAddWatch(events, filepath.Join(dir, "train-0001.tar"), unix.IN_OPEN)) // the start of the first identifies the format
	for _, isRecorded := range []bool{false, true} {
		if got := openForTraining(t, dir, dir, reading.Options{IsRecorded: isRecorded, ValSplit: "10%"}); got != want {
			t.Errorf("recorded %t: got %s, want %s", isRecorded, got, want)
		}
		if n, _ := unix.Read(events, make([]byte, 4096)); n > 0 {
			t.Errorf("recorded %t: a shard was opened", isRecorded)
		}
	}
}

func TestReopeningNoticesChanges(t *testing.T) {
	dir, val, out := writeShards(t, 3, 400), t.TempDir(), t.TempDir()
	shard := filepath.Join(dir, "train-0001.tar")
	replace := func(path, old, with string) {
		datatest.WriteFile(t, "", path, bytes.Replace(datatest.ReadFile(t, path), []byte(old), []byte(with), 1))
	}
	datatest.WriteFile(t, val, "val-0.tar", datatest.Shard(t, 5000, 10))
	var o reading.Options
	before := openForTraining(t, dir, out, o)
	for _, step := range []struct {
		name   string
		change func()
	}{
		{"pixels", func() { replace(shard, "000400..", "changed!") }},
		{"samples, at the same size and time", func() {
			modified := must(os.Stat(shard)).ModTime()
			datatest.WriteFile(t, "", shard, datatest.Shard(t, 7000, 400))
			os.Chtimes(shard, time.Time{}, modified)
		}},
		{"added shard", func() { datatest.WriteFile(t, dir, "train-0003.tar", datatest.Shard(t, 2000, 400)) }},
		{"removed shard", func() { os.Remove(shard) }},
		{"fraction", func() { o.ValSplit = "0.2" }},
		{"class names", func() { datatest.WriteFile(t, dir, "classes.txt", []byte("cat\ndog\n")) }},
		{"validation data", func() { o.ValData = val; os.Remove(filepath.Join(dir, "classes.txt")) }},
		{"validation pixels", func() { replace(filepath.Join(val, "val-0.tar"), "005000..", "changed!") }},
	} {
		t.Run(step.name, func(t *testing.T) {
			step.change()
			want := openForTraining(t, dir, t.TempDir(), o)
			if want == before {
				t.Fatal("the change has no effect")
			}
			for range 2 {
				if before = openForTraining(t, dir, out, o); before != want {
					t.Errorf("got %s, want %s", before, want)
				}
			}
		})
	}
}

func TestPacksFromAnIndexEvenIfItIsDamaged(t *testing.T) {
	dir, out := writeShards(t, 3, 400), t.TempDir()
	want := openForTraining(t, dir, out, reading.Options{})
	for _, member := range []string{"none", "root", "train-0"} {
		index := must(filepath.Glob(filepath.Join(out, ".mp-index.*")))[0]
		content := datatest.ReadFile(t, index)
		if at := bytes.Index(content, []byte(member)); at >= 0 {
			content[at+200]++
		}
		datatest.WriteFile(t, "", index, content)
		os.Remove(PathForSize(out, data.Train, 16))
		if got := openForTraining(t, dir, out, reading.Options{}); got != want {
			t.Errorf("damage to %s: got %s, want %s", member, got, want)
		}
	}
}

func TestPacksMoreShardsThanOpenFiles(t *testing.T) {
	dir := writeShards(t, 1100, 2)
	var limit unix.Rlimit
	must(0, unix.Getrlimit(unix.RLIMIT_NOFILE, &limit))
	must(0, unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: min(1024, limit.Max), Max: limit.Max}))
	defer unix.Setrlimit(unix.RLIMIT_NOFILE, &limit)
	openForTraining(t, dir, dir, reading.Options{ValSplit: "none"})
	if got := openTestPack(t, PathForSize(dir, data.Train, 16)).Len(); got != 2200 {
		t.Errorf("got %d images, want 2200", got)
	}
}

func TestDuplicatesInShardsAreFoundThroughTheManifest(t *testing.T) {
	dir := writeShards(t, 2, 10)
	datatest.WriteFile(t, dir, "val-0000.tar", datatest.Shard(t, 17, 10))
	root := must(layout.Open(t.Context(), dir, reading.Options{}))
	p := must(Packs{Root: root, Folders: []string{dir}, Store: StoreWhole}.Open(t.Context(), data.Train))
	defer p.Close()
	if got := must(CountValDuplicates(t.Context(), root, p)); got != 3 {
		t.Errorf("got %d duplicates, want 3", got)
	}
}
