package pack

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"slices"
	"sync/atomic"

	"mp/data"
	"mp/data/augment"
	"mp/data/container"
	"mp/data/input"
	"mp/data/layout"
	"mp/ops/pixel"
)

// Limits of a SplitRecord.
const (
	MaxSplitRecordBytes = 1 << 30
	maxRecordedExtra    = 2_000_000 // images; more extra data is left out, because a run may never read all of it
)

const splitRecordVersion = 1

var errBadSplitRecord = errors.New("it is damaged, or from a later version")

// SplitRecord identifies the training and validation images of a run by their content, so it
// outlasts renamed files and replaced packs. FORMAT.md describes its file.
type SplitRecord struct {
	Version int           `json:"version"`
	Trained []recordedSet `json:"trained"` // the training pack, and that of any extra data
	Listed  int           `json:"listed"`  // training images, including those that packing skipped
	HeldOut int           `json:"held_out"`

	heldOut []uint64 // see keyOfFile
}

// recordedSet has the keys of a pack's records, and what is needed to turn a file into such a record.
type recordedSet struct {
	Encoding   Encoding         `json:"encoding"`
	Size       int              `json:"size"`
	Conversion input.Conversion `json:"conversion"`
	Images     int              `json:"images"`

	keys []uint64 // sorted; see keyOfRecord
}

// keyOfRecord joins two CRCs, which processors compute faster than a disk delivers the bytes.
func keyOfRecord(stored []byte) uint64 {
	return uint64(crc32c(stored))<<32 | uint64(crc32.ChecksumIEEE(stored))
}

// keyOfFile has the CRC of an image's name in its upper half, and that of its contentChecksum in the lower.
func keyOfFile(name string, checksum uint64) uint64 {
	return uint64(crc32c([]byte(name)))<<32 | checksum>>1
}

// NewSplitRecord reads the training packs of d once. d.Val may be nil.
func NewSplitRecord(ctx context.Context, d Dataset) (*SplitRecord, error) {
	r := &SplitRecord{Version: splitRecordVersion, Listed: TrainingSet{Pack: d.Train}.Len()}
	trained := []*Pack{d.Train}
	if d.Extra != nil && d.Extra.Len() <= maxRecordedExtra {
		trained = append(trained, d.Extra)
	}

	for _, p := range trained {
		set := recordedSet{Encoding: p.Encoding(), Size: p.ImageSize(), Conversion: p.Conversion(), Images: p.Len(), keys: make([]uint64, p.Len())}
		for i := range set.keys {
			if err := errors.Join(ctx.Err(), p.Check([]int32{int32(i)})); err != nil {
				return nil, err
			}
			set.keys[i] = keyOfRecord(p.storedBytes(i))
			p.limitResidentPages(i)
		}
		slices.Sort(set.keys)
		r.Trained = append(r.Trained, set)
	}

	if d.Val == nil {
		return r, nil
	}
	stamps := d.Val.readFileStamps()
	if stamps == nil { // only the names are known
		stamps = make([]fileStamp, d.Val.Len())
	}
	for i, stamp := range stamps {
		r.heldOut = append(r.heldOut, keyOfFile(d.Val.Name(i), stamp.sum))
	}
	for _, s := range d.Val.Skipped() {
		r.heldOut = append(r.heldOut, keyOfFile(s.Name, s.file.sum))
	}
	r.HeldOut = len(r.heldOut)
	return r, nil
}

// Encode returns the content of the record's file.
func (r *SplitRecord) Encode() []byte {
	b, _ := json.Marshal(r) // numbers and strings always marshal
	keys := len(r.heldOut)
	for _, set := range r.Trained {
		keys += len(set.keys)
	}
	b = slices.Grow(b, 1+8*keys+crc32.Size)

	b, _ = binary.Append(append(b, '\n'), binary.LittleEndian, r.heldOut)
	for _, set := range r.Trained {
		b, _ = binary.Append(b, binary.LittleEndian, set.keys)
	}
	return binary.LittleEndian.AppendUint32(b, crc32c(b))
}

// ParseSplitRecord reverses Encode.
func ParseSplitRecord(b []byte) (*SplitRecord, error) {
	end := len(b) - crc32.Size
	if end < 0 || crc32c(b[:end]) != binary.LittleEndian.Uint32(b[end:]) {
		return nil, errBadSplitRecord
	}

	header, rest, _ := bytes.Cut(b[:end], []byte("\n"))
	r := &SplitRecord{}
	isValid := json.Unmarshal(header, r) == nil && r.Version == splitRecordVersion
	takeKeys := func(n int) []uint64 {
		isValid = isValid && n >= 0 && n <= len(rest)/8
		if !isValid {
			return nil
		}
		keys := make([]uint64, n)
		for i := range keys {
			keys[i] = binary.LittleEndian.Uint64(rest)
			rest = rest[8:]
		}
		return keys
	}

	r.heldOut = takeKeys(r.HeldOut)
	for i, set := range r.Trained {
		isValid = isValid && set.Size >= data.MinImageSize && set.Size <= data.MaxImageSize && set.Conversion.Validate() == nil
		r.Trained[i].keys = takeKeys(set.Images)
	}
	if !isValid || len(rest) > 0 {
		return nil, errBadSplitRecord
	}
	return r, nil
}

// has reports whether the pack had a record with these bytes.
func (s recordedSet) has(stored []byte) bool {
	_, found := slices.BinarySearch(s.keys, keyOfRecord(stored))
	return found
}

// makeRecord returns the bytes that the pack would store for an image file.
func (s recordedSet) makeRecord(file []byte) ([]byte, error) {
	if s.Encoding == WholeFiles {
		h := packHeader{imageSize: uint32(s.Size), split: data.Train, conversion: s.Conversion}
		return h.makeWholeRecord(file)
	}
	if s.Encoding == JPEGFiles && canStoreUnchanged(file, s.Size) {
		return file, nil
	}
	pixels := make([]byte, data.ImageBytes(s.Size))
	err := errors.Join(augment.WithConversion(pixel.Square(s.Size), s.Conversion).Decode([][]byte{file}, pixels)...)
	if err != nil || s.Encoding == Pixels {
		return pixels, err
	}
	return encodeJPEG(pixel.Image{Pix: pixels, W: s.Size, H: s.Size})
}

// HasTrainedOnFile reports whether an image is one of the training images. An unreadable one is not.
func (r *SplitRecord) HasTrainedOnFile(source layout.Source) bool {
	file, err := source.Append(nil)
	return err == nil && slices.ContainsFunc(r.Trained, func(s recordedSet) bool {
		stored, err := s.makeRecord(file)
		return err == nil && s.has(stored)
	})
}

// HasTrainedOnRecord is like HasTrainedOnFile, for image i of a pack with the format of the run's.
func (r *SplitRecord) HasTrainedOnRecord(p *Pack, i int) bool {
	return slices.ContainsFunc(r.Trained, func(s recordedSet) bool { return s.has(p.storedBytes(i)) })
}

// Duplicates counts the training images among files. The only error is ctx's.
func (r *SplitRecord) Duplicates(ctx context.Context, files []layout.Source) (int, error) {
	var count atomic.Int64
	err := data.Parallel(ctx, len(files), func(i int) {
		if r.HasTrainedOnFile(files[i]) {
			count.Add(1)
		}
	})
	return int(count.Load()), err
}

// CountHeldOutNames returns the number of entries that are named like a validation image. It reads no file.
func (r *SplitRecord) CountHeldOutNames(entries []data.Entry) (count int) {
	names := map[uint64]bool{}
	for _, key := range r.heldOut {
		names[key>>32] = true
	}
	for _, e := range entries {
		if names[keyOfFile(e.Name, 0)>>32] {
			count++
		}
	}
	return count
}

// FindHeldOut returns the names of the validation images among the entries of root. It reads the
// files with other names only if some are missing. The only error is ctx's.
func (r *SplitRecord) FindHeldOut(ctx context.Context, root *layout.Root, entries []data.Entry) (map[string]bool, error) {
	const name, content uint64 = 0xffffffff << 32, 0xffffffff // the parts of a key
	found := map[string]bool{}
	missing := slices.Clone(r.heldOut)
	// The passes find unchanged images, then renamed ones, and then edited ones.
	for _, compared := range []uint64{name | content, content, name} {
		wanted := map[uint64][]uint64{}
		names := map[uint64]bool{}
		for _, key := range missing {
			wanted[key&compared] = append(wanted[key&compared], key)
			names[key&compared&name] = true
		}

		candidates := slices.DeleteFunc(slices.Clone(entries), func(e data.Entry) bool { return found[e.Name] || !names[keyOfFile(e.Name, 0)&compared] })
		sources := make([]layout.Source, len(candidates))
		for i, e := range candidates {
			sources[i] = root.Source(e.Name)
		}
		if compared == name|content { // the caller is about to evaluate these
			layout.KeepImages(sources)
			layout.PlanReads(sources, container.OnePass)
		}

		keys := make([]uint64, len(candidates))
		isMatch := make([]bool, len(candidates))
		if err := data.Parallel(ctx, len(candidates), func(i int) {
			source := sources[i]
			keys[i] = keyOfFile(candidates[i].Name, sourceChecksum(source)) & compared
			// Half a key may match a training image by chance.
			isMatch[i] = wanted[keys[i]] != nil && (compared == name|content || !r.HasTrainedOnFile(source))
		}); err != nil {
			return nil, err
		}

		for i, key := range keys {
			if isMatch[i] && len(wanted[key]) > 0 {
				found[candidates[i].Name] = true
				wanted[key] = wanted[key][1:]
			}
		}
		missing = missing[:0]
		for _, keys := range wanted {
			missing = append(missing, keys...)
		}
	}
	return found, nil
}
