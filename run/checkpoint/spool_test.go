package checkpoint

import (
	"bytes"
	"math"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"
)

func TestSpoolCopyPreservesData(t *testing.T) {
	dir, want := t.TempDir(), sampleState(1).Model
	for name, c := range map[string]struct {
		spool  Spool
		onDisk bool
	}{
		"on disk":           {Spool{Dir: dir}, true},
		"no directory":      {Spool{}, false},
		"missing directory": {Spool{Dir: dir + "/missing"}, false},
		"small":             {Spool{Dir: dir, Min: 1 << 30}, false},
		"disk nearly full":  {Spool{Dir: dir, Reserve: math.MaxInt64 / 2}, false},
	} {
		got := c.spool.Copy(want)
		runtime.GC() // the tensors alone must keep the file mapped
		Release(got...)
		if Digest(got) != Digest(want) || (got[0].mapped != nil) != c.onDisk {
			t.Errorf("%s: got digest %.8s, on disk %t; want %.8s, %t", name, Digest(got), got[0].mapped != nil, Digest(want), c.onDisk)
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("the spool left %v, error %v", left, err)
	}
}

func TestBufferFallsBackToMemoryOnWriteError(t *testing.T) {
	b := Spool{Dir: t.TempDir()}.NewBuffer(6)
	_, _ = b.WriteAt([]byte("def"), 3)
	b.file.Close()
	if _, err := b.WriteAt([]byte("abc"), 0); err != nil || b.OnDisk() || !bytes.Equal(b.Bytes(), []byte("abcdef")) {
		t.Errorf("got %q, on disk %t, error %v; want abcdef in memory", b.Bytes(), b.OnDisk(), err)
	}
}

func TestUnreachableBuffersAreUnmapped(t *testing.T) {
	dir := t.TempDir()
	mapped := func() bool {
		maps, err := os.ReadFile("/proc/self/maps")
		if err != nil {
			t.Fatal(err)
		}
		return strings.Contains(string(maps), dir)
	}
	b := Spool{Dir: dir}.NewBuffer(1 << 20)
	if !mapped() {
		t.Fatal("the buffer is not mapped")
	}
	runtime.KeepAlive(b)
	for tries := 0; mapped(); tries++ {
		if tries == 1000 {
			t.Fatal("the file is still mapped")
		}
		runtime.GC()
		time.Sleep(10 * time.Millisecond)
	}
}
