package pack

import (
	"bytes"
	"fmt"
	"sort"
	"strconv"
	"strings"

	"mp/data"
	"mp/data/layout"
	"mp/internal/badinput"
)

// recordStore implements layout.ImageStore for a raw pack.
type recordStore struct {
	pack        *Pack
	indexByName map[string]int32
}

// AsPoolPart returns the images of a raw pack as a part without a class map.
func (p *Pack) AsPoolPart() layout.PoolPart {
	store, entries := &recordStore{p, make(map[string]int32, p.Len())}, make([]data.Entry, p.Len())
	for i := range entries {
		entries[i] = data.Entry{Name: p.Name(i), Label: int32(min(p.Label(i), len(p.classes)-1))} // Append reports a damaged label
		store.indexByName[entries[i].Name] = int32(i)
	}
	return layout.PoolPart{Path: p.path, Store: store, Entries: entries}
}

func (s *recordStore) Append(b []byte, name string) ([]byte, error) {
	i := s.indexByName[name]
	if err := s.pack.Check([]int32{i}); err != nil {
		return b, badinput.New(err.Error()) // not ErrData, which --skip-bad would skip
	}
	return append(fmt.Appendf(b, "P6 %d %[1]d 255\n", s.pack.ImageSize()), s.pack.Record(int(i))...), nil
}

// recordRange is consecutive records whose names start with prefix.
type recordRange struct {
	pack         *Pack
	first, count int
	prefix       string
}

// findPart returns the records of part n, counted from 1, in the pack of a layout.Pool.
func (p *Pack) findPart(n int) recordRange {
	findStart := func(n int) int {
		return sort.Search(p.Len(), func(i int) bool {
			number, _, _ := strings.Cut(p.Name(i), "/")
			part, _ := strconv.Atoi(number)
			return part >= n
		})
	}
	return recordRange{p, findStart(n), findStart(n+1) - findStart(n), strconv.Itoa(n) + "/"}
}

func (a recordRange) equals(b recordRange) bool {
	if a.count != b.count {
		return false
	}
	for n := range a.count {
		i, j := a.first+n, b.first+n
		sameName := strings.TrimPrefix(a.pack.Name(i), a.prefix) == strings.TrimPrefix(b.pack.Name(j), b.prefix)
		if !sameName || a.pack.Label(i) != b.pack.Label(j) || !bytes.Equal(a.pack.storedBytes(i), b.pack.storedBytes(j)) {
			return false
		}
	}
	return true
}

// CheckPool rejects the pack of a layout.Pool if a part repeats train or another part. paths names the parts.
func CheckPool(pool, train *Pack, paths []string) error {
	var parts []recordRange
	for i, path := range paths {
		part := pool.findPart(i + 1)
		if part.count == 0 {
			return data.Errorf("%s has no usable image", path)
		}
		if part.equals(recordRange{pack: train, count: train.Len()}) {
			return data.Errorf("%s: these are the training images themselves", path)
		}
		for j, earlier := range parts {
			if part.equals(earlier) {
				return data.Errorf("%s and %s have the same images: pass one of them", paths[j], path)
			}
		}
		parts = append(parts, part)
	}
	return nil
}
