package container

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/parquet-go/parquet-go"

	"mp/data"
	"mp/data/imagenet"
)

// Limits of a Parquet file.
const (
	maxFooter       = 64 << 20 // bytes of metadata
	maxListElements = 100      // that are read of a cell
)

// shardOfPattern matches the names of numbered files, such as train-00000-of-00002
var shardOfPattern = regexp.MustCompile(`^(.*-)\d+-of-(\d+)`)

// listLevels matches the levels that Parquet adds to the path of a list's elements.
var listLevels = regexp.MustCompile(`\.list\.(element|item)\b`)

// scaledType matches the logical types whose stored integers are not their values.
var scaledType = regexp.MustCompile(`^(DECIMAL\(\d+,[1-9]|DATE|TIME)`)

// readParquet reads tables with a column of image files, as Hugging Face's datasets library writes
// them, and returns the images and labels of each file.
func readParquet(ctx context.Context, d *Dataset, files []string) (partitions []*partition, err error) {
	for _, name := range files {
		partitions = append(partitions, &partition{name: name, file: filepath.Join(d.Dir, name), nameInfo: parseName(name, true)})
	}

	for _, isTest := range []bool{false, true} { // test files may need d.trainColumn
		for _, p := range partitions {
			if (p.split == "test") != isTest {
				continue
			}
			if err := recoverPanic(func() error { return d.readTable(p) }); err != nil {
				return nil, fmt.Errorf("%s: %w", p.name, err)
			}
			if err := ctx.Err(); err != nil {
				return nil, err
			}
		}
	}
	return partitions, d.checkShardCounts(partitions)
}

// isExtraSplit reports whether p belongs to the split that SVHN and others have besides train and test.
func (p *partition) isExtraSplit() bool {
	return p.split == "" && slices.Contains(strings.Fields(p.family), "extra")
}

// checkShardCounts rejects an incomplete set of numbered files, unless the dataset is a single file. ImageNet
// may have any of its training shards, but several validation shards suggest an interrupted download.
func (d *Dataset) checkShardCounts(partitions []*partition) error {
	counts := map[[2]string]int{} // by prefix and total
	for _, p := range partitions {
		if m := shardOfPattern.FindStringSubmatch(p.name); m != nil {
			counts[[2]string(m[1:])]++
		}
	}

	for _, p := range partitions {
		m := shardOfPattern.FindStringSubmatch(p.name)
		if m == nil {
			continue
		}
		found := counts[[2]string(m[1:])]
		delete(counts, [2]string(m[1:]))
		want, _ := strconv.Atoi(m[2])
		if found == 0 || found == want {
			continue
		}

		isDeliberate := found == 1 || p.split != data.Val
		if found < want && isDeliberate && imagenet.IsStandardList(p.classes) {
			d.MissingShards = append(d.MissingShards, fmt.Sprintf("%d of the %d Parquet shards %s*, which were not given", want-found, want, m[1]))
		} else if len(partitions) > 1 {
			return fmt.Errorf("found %d of the %d Parquet shards %s*; download the others, or remove -of-%s from the names to use only these",
				found, want, m[1], m[2])
		}
	}
	return nil
}

// recoverPanic calls f and converts a panic, which parquet-go raises on malformed files, to an
// error.
func recoverPanic(f func() error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = markCorrupt(fmt.Errorf("%v", v))
		}
	}()
	return f()
}

// openParquet reads the metadata of a Parquet file.
func openParquet(f io.ReaderAt, size int64) (*parquet.File, error) {
	tail, _ := appendAt(nil, f, max(size-8, 0), 8) // footer length and magic number
	if len(tail) == 8 && string(tail[4:]) == "PAR1" && binary.LittleEndian.Uint32(tail) > maxFooter {
		return nil, fmt.Errorf("its metadata exceeds the limit of %d MiB", maxFooter>>20)
	}
	table, err := parquet.OpenFile(io.NewSectionReader(f, 0, size), size, parquet.SkipPageIndex(true), parquet.SkipBloomFilters(true))
	return table, markCorrupt(err)
}

// ReadParquetTitles returns the titles of a Parquet file's columns in lower case, or nil if it is unreadable.
func ReadParquetTitles(file string) (titles []string) {
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	f, err := os.Open(file)
	if err != nil {
		return nil
	}
	defer f.Close()

	size, _ := f.Seek(0, io.SeekEnd)
	_ = recoverPanic(func() error {
		table, err := openParquet(f, size)
		for i := 0; err == nil && i < len(table.Schema().Fields()); i++ {
			titles = append(titles, strings.ToLower(table.Schema().Fields()[i].Name()))
		}
		return err
	})
	return titles
}

// readTable reads the labels of one Parquet file into p, and sets its read function.
func (d *Dataset) readTable(p *partition) error {
	f, size, err := d.open(p.name)
	if err != nil {
		return err
	}
	table, err := openParquet(f, size)
	if err != nil {
		return err
	}

	var meta struct {
		Info struct{ Features map[string]json.RawMessage }
	}
	if text, ok := table.Lookup("huggingface"); ok {
		if err := json.Unmarshal([]byte(text), &meta); err != nil {
			return markCorrupt(err)
		}
	}

	var images, paths, lists, all, likely, declared []string
	columns := map[string]int{}
	classes := map[string][]string{}

	for i, columnPath := range table.Schema().Columns() {
		leaf, _ := table.Schema().Lookup(columnPath...)
		kind := leaf.Node.Type()
		name := strings.Join(columnPath, ".")
		var feature struct{ Names []string }
		columns[name] = i

		isList := leaf.MaxRepetitionLevel > 0
		isBinary := kind.Kind() == parquet.ByteArray && kind.LogicalType() == nil
		isFloat := kind.Kind() == parquet.Float || kind.Kind() == parquet.Double
		switch {
		case isList && (isBinary || isFloat): // such as boxes and embeddings
		case isList:
			name = listLevels.ReplaceAllString(name, "")
			var list struct{ Feature struct{ Names []string } }
			_ = json.Unmarshal(meta.Info.Features[name], &list) // the names are optional
			lists = append(lists, name)
			columns[name] = i
			classes[name] = list.Feature.Names
		case columnPath[len(columnPath)-1] == "path": // the original file name of an image
			paths = append(paths, name)
		case isBinary:
			name = strings.TrimSuffix(name, ".bytes")
			images = append(images, name)
			columns[name] = i
		case json.Unmarshal(meta.Info.Features[name], &feature) == nil && feature.Names != nil:
			all = append(all, name)
			declared = append(declared, name)
			classes[name] = feature.Names
		case parseName(name, false).role == "labels":
			all = append(all, name)
			likely = append(likely, name)
		default:
			all = append(all, name)
		}
	}

	if len(images) == 0 {
		return errors.New("expected a column with the bytes of image files; save a table of paths as CSV")
	}
	imageColumn, err := d.chooseImages(images)
	if err != nil {
		return err
	}

	for _, name := range lists {
		if likely != nil && parseName(name, false).role == "labels" { // it rivals a column such as category
			all = append(all, name)
			likely = append(likely, name)
		}
	}
	if declared != nil {
		likely = declared
	}
	if likely != nil || p.split != "test" || slices.Contains(all, d.LabelColumn) {
		p.column, err = d.chooseLabels(all, likely)
		if p.column == "" && lists != nil { // only as a last resort, since a list may have several labels
			p.column, err = d.chooseLabels(slices.Concat(all, lists), likely)
		}
		if err != nil {
			return err
		}
		d.trainColumn = p.column
	} else if slices.Contains(all, d.trainColumn) || slices.Contains(lists, d.trainColumn) {
		p.column = d.trainColumn
	}

	if p.column != "" {
		leaf, _ := table.Schema().Lookup(table.Schema().Columns()[columns[p.column]]...)
		if kind := leaf.Node.Type().LogicalType(); kind != nil && scaledType.MatchString(kind.String()) {
			return fmt.Errorf("column %s: labels of the type %s are not supported; save them as integers or strings", p.column, kind)
		}
	}
	hasListLabels := slices.Contains(lists, p.column)
	if !hasListLabels {
		p.classes = classes[p.column]
	}

	findFile := func(int) string { return "" }
	if i, ok := columns[imageColumn+".path"]; ok {
		findFile = d.newFileFinder(p, newParquetColumn("", table, i, nil), int(table.NumRows()))
	}

	for i, group := range table.RowGroups() {
		rows := int(group.NumRows())
		if rows < 0 || rows > maxImages-p.count {
			return fmt.Errorf("it exceeds the limit of %d rows", maxImages)
		}
		if err := d.addMissing(p, group, columns[imageColumn], findFile); err != nil {
			return fmt.Errorf("column %s: %w", imageColumn, err)
		}
		p.streams = append(p.streams, &stream{
			cache: &d.spools,
			scan:  newColumnScan(group, columns[imageColumn], p.count, findFile),
			first: p.count,
			count: rows,
			bytes: table.Metadata().RowGroups[i].Columns[columns[imageColumn]].MetaData.TotalUncompressedSize,
		})
		p.count += rows
		if p.column == "" || hasListLabels {
			continue
		}
		if err := forEachValue(group, columns[p.column], p.addLabel); err != nil {
			return fmt.Errorf("column %s: %w", p.column, err)
		}
	}

	for _, name := range slices.Concat(all, paths, lists) {
		c := newParquetColumn(name, table, columns[name], classes[name])
		if name == imageColumn+".path" {
			p.originalNames = sync.OnceValue(func() []string { return c.readAll(p.count) })
		}
		hasNullTexts := p.texts != nil && p.numbers != nil
		p.columns = append(p.columns, c)
		needsTexts := hasNullTexts || hasListLabels
		if name != p.column || !needsTexts {
			continue
		}
		// Read the labels as texts that are aligned with the rows.
		p.texts = make([]string, p.count)
		p.numbers = nil
		p.hasBlanks = true
		err := c.forEach(func(int) bool { return true }, func(i int, text string) error {
			p.texts[i] = text
			return nil
		})
		if err != nil {
			return err
		}
	}

	p.read = p.readStreams
	return nil
}
