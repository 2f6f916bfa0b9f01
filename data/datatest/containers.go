package datatest

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/parquet-go/parquet-go"
)

// PaddedJPEGs returns tiny photos, each followed by incompressible bytes.
func PaddedJPEGs(t testing.TB, count, padding int) [][]byte {
	noise := rand.NewChaCha8([32]byte{})
	files := make([][]byte, count)
	for i := range files {
		tail := make([]byte, padding)
		noise.Read(tail)
		files[i] = append(EncodeJPEG(t, Image(uint64(i), 16, 16)), tail...)
	}
	return files
}

// Containers describes a split in two classes, in row groups or shards.
type Containers struct {
	Split     string
	Extension string // parquet, tar or tar.gz
	Files     [][]byte
	GroupSize int // images in a row group or shard
}

// Write returns the number of bytes that it has written to dir.
func (c Containers) Write(t testing.TB, dir string) (size int) {
	if c.Extension == "parquet" {
		table := c.encodeParquet(t)
		WriteFile(t, dir, c.Split+".parquet", table)
		return len(table)
	}

	var members []Member
	for i, file := range c.Files {
		members = append(members,
			Member{Name: fmt.Sprintf("%06d.jpg", i), Content: string(file)},
			Member{Name: fmt.Sprintf("%06d.cls", i), Content: fmt.Sprint(i % 2)})
	}
	for n, own := range slices.Collect(slices.Chunk(members, 2*c.GroupSize)) {
		shard := Tar(t, own...)
		if c.Extension == "tar.gz" {
			shard = Gzip(t, shard)
		}
		WriteFile(t, dir, fmt.Sprintf("%s-%04d.%s", c.Split, n, c.Extension), shard)
		size += len(shard)
	}
	return size
}

func (c Containers) encodeParquet(t testing.TB) []byte {
	type row struct {
		Image []byte `parquet:"image,plain"`
		Label int64  `parquet:"label"`
	}
	rows := make([]row, len(c.Files))
	for i, file := range c.Files {
		rows[i] = row{Image: file, Label: int64(i % 2)}
	}

	var b bytes.Buffer
	err := parquet.Write(&b, rows, parquet.MaxRowsPerRowGroup(int64(c.GroupSize)), parquet.SkipPageBounds("image"), parquet.DataPageStatistics(false))
	if err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// CountIO returns the bytes that the process reads and writes during f, so its test must not be parallel.
func CountIO(t testing.TB, f func()) (read, written int) {
	count := func() (read, written int) {
		if _, err := fmt.Sscanf(string(ReadFile(t, "/proc/self/io")), "rchar: %d\nwchar: %d", &read, &written); err != nil {
			t.Fatal(err)
		}
		return read, written
	}

	readBefore, writtenBefore := count()
	f()
	read, written = count()
	return read - readBefore, written - writtenBefore
}

// WantOneRead fails if f reads more than 1.5 times size, including its temporary files; see CountIO.
func WantOneRead(t testing.TB, size int, f func()) {
	t.Helper()
	read, _ := CountIO(t, f)
	t.Logf("read %.2f times %d bytes", float64(read)/float64(size), size)
	if read > size*3/2 {
		t.Error("want at most 1.5 times")
	}
}
