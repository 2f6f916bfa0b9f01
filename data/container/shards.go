package container

import (
	"archive/tar"
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"unique"

	"golang.org/x/sync/errgroup"

	"mp/data"
	"mp/data/archive"
)

const maxSidecar = 1 << 20 // bytes of a sample's .cls or .json

var (
	numberedTar = regexp.MustCompile(`\d\.t[a-z.]+$`)
	numberList  = regexp.MustCompile(`^\d+([\s,;|]+\d+)+$`)
)

// tarMember is a file in a shard.
type tarMember struct {
	io.Reader
	name, key, extension string
	kind                 string // all of its extensions, such as mask.png
	offset, size         int64  // the offset is -1 in a compressed shard
}

// forEachMember visits the files of a tar archive. It skips the content that visit does not read.
func forEachMember(f io.ReaderAt, size int64, visit func(tarMember) error) error {
	file := io.NewSectionReader(&pageReader{from: f}, 0, size)
	var r io.Reader = file
	if magic, _ := appendAt(nil, f, 257, 5); string(magic) != "ustar" {
		plain, end, err := archive.Decompress(bufio.NewReaderSize(file, 64<<10))
		if err != nil {
			return markCorrupt(err)
		}
		defer end()
		r = io.LimitReader(plain, max(16<<30, 4*size))
	}
	for t := tar.NewReader(r); ; {
		h, err := t.Next()
		if err == io.EOF {
			_, err = io.Copy(io.Discard, r) // read to the end to verify the checksum
			return markCorrupt(err)
		} else if err != nil {
			return markCorrupt(err)
		}
		m := tarMember{Reader: t, name: path.Clean(h.Name), offset: -1, size: h.Size}
		dir, base := path.Split(m.name)
		if h.Typeflag != tar.TypeReg || strings.HasPrefix(base, ".") {
			continue
		}
		base, m.kind, _ = strings.Cut(base, ".")
		m.key, m.extension = dir+base, strings.ToLower(path.Ext("."+m.kind))
		if r == io.Reader(file) {
			m.offset, _ = file.Seek(0, io.SeekCurrent)
		}
		if err := visit(m); err != nil {
			return err
		}
	}
}

// checkEndMarker detects an uncompressed tar file that is truncated, even between two members.
func checkEndMarker(f io.ReaderAt, size int64) error {
	if end, _ := appendAt(nil, f, max(size-1024, 0), 1024); strings.Trim(string(end), "\x00") != "" {
		return markCorrupt(errors.New("its end marker is missing"))
	}
	return nil
}

// isShard reports whether a tar archive starts with WebDataset samples. JSON files also accompany images in ordinary archives, so
// they count only in a numbered one.
func isShard(name string) (found bool) {
	f, err := os.Open(name)
	if err != nil {
		return false
	}
	defer f.Close()
	size, _ := f.Seek(0, io.SeekEnd)
	seen := map[string]bool{}
	_ = forEachMember(f, size, func(m tarMember) error {
		seen[m.key+m.extension], seen[m.key] = true, seen[m.key] || imageFile.MatchString(m.extension)
		hasLabel := seen[m.key+".cls"] || seen[m.key+".json"] && numberedTar.MatchString(name)
		found = seen[m.key] && hasLabel
		// io.EOF only stops the scan.
		if found || len(seen) > 64 {
			return io.EOF
		}
		return nil
	})
	return found
}

// readShards reads WebDataset shards: tar archives in which a sample is an image and a .cls or .json file of the same name.
func readShards(ctx context.Context, d *Dataset, files []string) (partitions []*partition, err error) {
	partitions = make([]*partition, len(files))
	errs := make([]error, len(files))
	// After an error no further shard starts. The earlier ones finish, so that the error is always the first shard's.
	g, failed := errgroup.WithContext(ctx)
	g.SetLimit(min(runtime.GOMAXPROCS(0), maxOpenFiles/2))
	for i, name := range files {
		if failed.Err() != nil {
			break
		}
		partitions[i] = &partition{name: name, file: filepath.Join(d.Dir, name), nameInfo: parseName(name, true), keys: map[string]int{}}
		g.Go(func() error {
			if err := d.readShard(ctx, partitions[i]); err != nil {
				errs[i] = fmt.Errorf("%s: %w", name, err)
			}
			return errs[i]
		})
	}
	if g.Wait() != nil || ctx.Err() != nil {
		return nil, cmp.Or(append(errs, ctx.Err())...)
	}
	return partitions, nil
}

// isSelectedImage reports whether m is an image, and has the extensions in d.ImageColumn, if any.
func (d *Dataset) isSelectedImage(m tarMember) bool {
	return imageFile.MatchString(m.extension) && (d.ImageColumn == "" || d.ImageColumn == m.kind)
}

// readShard indexes the images of one tar file, reads their labels into p, and sets its read
// function.
func (d *Dataset) readShard(ctx context.Context, p *partition) error {
	f, size, err := d.open(p.name)
	if err != nil {
		return err
	}
	var images []tarMember
	fields := map[string]map[string]string{} // by column and key
	seen, nested := map[string]bool{}, map[string]bool{}
	set := func(column, key, value string) {
		if fields[column] == nil {
			fields[column] = map[string]string{}
		}
		fields[column][key] = value
	}
	err = forEachMember(f, size, func(m tarMember) error {
		switch isImage := d.isSelectedImage(m); {
		case isImage && seen[m.key]:
			first := images[slices.IndexFunc(images, func(other tarMember) bool { return other.key == m.key })]
			return &ChoiceError{fmt.Sprintf("sample %s has several images", m.key), "image-column", []string{first.kind, m.kind}}
		case isImage && (m.size > maxImageBytes || len(images) == maxImages):
			return fmt.Errorf("%s exceeds the limit of %d images of %d MiB", m.name, maxImages, maxImageBytes>>20)
		case isImage:
			m.Reader, seen[m.key], p.keys[m.name] = nil, true, len(images)
			images, p.names = append(images, m), append(p.names, m.name)
			return data.CheckName(m.name)
		case m.extension != ".cls" && m.extension != ".json":
			return ctx.Err()
		case m.size > maxSidecar:
			return fmt.Errorf("%s exceeds the limit of %d MiB", m.name, maxSidecar>>20)
		}
		text, err := io.ReadAll(m)
		if err != nil || m.extension == ".cls" {
			set("cls", m.key, strings.TrimSpace(string(text)))
			return markCorrupt(err)
		}
		var object map[string]any
		if err := json.Unmarshal(text, &object); err != nil {
			return fmt.Errorf("%s: %w", m.name, err)
		}
		ForEachScalar(object, func(column, value string, isNested bool) {
			set(column, m.key, value)
			nested[column] = isNested
		})
		return ctx.Err()
	})
	if err != nil {
		return err
	}
	if p.count = len(images); p.count == 0 && d.ImageColumn != "" {
		return fmt.Errorf("--image-column %s: no image has this extension", d.ImageColumn)
	}
	if p.count > 0 && images[0].offset >= 0 {
		if err := checkEndMarker(f, size); err != nil {
			return err
		}
	}
	ranges := make([][2]int64, p.count) // a sixth of the size of images, which p must not keep
	for i, m := range images {
		ranges[i] = [2]int64{m.offset, m.size}
	}
	p.read = func(b []byte, i int) ([]byte, error) { return appendAt(b, f, ranges[i][0], ranges[i][1]) }
	if p.count > 0 && images[0].offset < 0 {
		p.read = d.spools.newReader(p.count, func(emit func([]byte) error) error {
			return forEachMember(f, size, func(m tarMember) error {
				if !d.isSelectedImage(m) {
					return nil
				}
				image, err := io.ReadAll(m)
				return errors.Join(err, emit(image))
			})
		})
	}
	if len(fields) == 0 {
		return nil
	}
	if slices.ContainsFunc(images, func(m tarMember) bool { return path.Dir(m.key) != path.Dir(images[0].key) }) {
		p.columns = append(p.columns, newListColumn("directory", p.count, func(i int) string { return path.Dir(images[i].key) }))
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		values := make([]unique.Handle[string], p.count)
		for i, m := range images {
			values[i] = unique.Make(fields[name][m.key])
		}
		p.columns = append(p.columns, newListColumn(name, p.count, func(i int) string { return values[i].Value() }))
	}
	needsFlag := func(column string) bool { return nested[column] && column != d.LabelColumn }
	all, likely := slices.DeleteFunc(slices.Sorted(maps.Keys(fields)), needsFlag), []string{"cls"}
	if fields["cls"] == nil {
		likely = slices.DeleteFunc(slices.Clone(all), func(column string) bool { return parseName(column, false).role != "labels" })
	}
	if p.column, err = d.chooseLabels(all, likely); err != nil {
		return err
	}
	if err := p.parseLabels(func(i int) string { return fields[p.column][images[i].key] }); err != nil {
		return err
	}
	if i := slices.IndexFunc(images, func(m tarMember) bool { return fields[p.column][m.key] == "" }); i >= 0 && !d.Unlabeled {
		return fmt.Errorf("sample %s has no label (%s)", images[i].key, p.column)
	}
	if len(fields[p.column]) > p.count {
		return fmt.Errorf("it has %d labels for %d images", len(fields[p.column]), p.count)
	}
	return nil
}

// parseLabels sets the labels of p from their texts, which are numbers or names, or empty.
func (p *partition) parseLabels(textOf func(i int) string) error {
	name, hasNumbers, hasOtherNames := "", false, false
	for i := range p.count {
		text, label := textOf(i), int32(-1)
		if v, err := strconv.ParseFloat(text, 64); err == nil {
			if label, err = classIndex(v, i); err != nil {
				return err
			}
			hasNumbers = true
		} else {
			name = cmp.Or(name, text)
			hasOtherNames = hasOtherNames || text != "" && text != name
		}
		p.numbers, p.texts = append(p.numbers, label), append(p.texts, text)
	}
	if name == "" {
		p.texts = nil
	} else if p.numbers, p.hasBlanks = nil, true; hasNumbers && numberList.MatchString(name) {
		return fmt.Errorf("a sample has several labels, %q, but each image must have one class", name)
	} else if hasNumbers && !hasOtherNames { // one word among indices is a fault
		return fmt.Errorf("some labels are numbers and others are names, such as %q", name)
	}
	return nil
}

// ForEachScalar visits the strings, numbers, Booleans and nulls of a decoded JSON object, in no
// particular order. Those of nested objects have keys such as meta.split.
func ForEachScalar(object map[string]any, visit func(key, value string, isNested bool)) {
	for key, value := range object {
		switch value := value.(type) {
		case map[string]any:
			ForEachScalar(value, func(inner, text string, _ bool) { visit(key+"."+inner, text, true) })
		case []any:
		case nil:
			visit(key, "", false)
		default:
			visit(key, fmt.Sprint(value), false)
		}
	}
}
