package container

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/parquet-go/parquet-go"
)

// This file reads the values of Parquet columns.

// addMissing adds the rows of the next row group of p that have no image to d.Missing. It reads the
// images only if the file's statistics count such rows.
func (d *Dataset) addMissing(p *partition, group parquet.RowGroup, column int, findFile func(row int) string) error {
	if chunk, ok := group.ColumnChunks()[column].(*parquet.FileColumnChunk); !ok || chunk.NullCount() == 0 {
		return nil
	}
	row := p.count
	return forEachValue(group, column, func(v parquet.Value) error {
		if v.IsNull() && findFile(row) == "" {
			d.Missing = append(d.Missing, p.name+"/"+strconv.Itoa(row))
		}
		row++
		return nil
	})
}

// newFileFinder returns a function that gives the existing image file in a row of paths, or "". A table from an archive
// must not refer to files outside its folder.
func (d *Dataset) newFileFinder(p *partition, paths column, rows int) func(row int) string {
	readPaths := sync.OnceValue(func() []string { return paths.readAll(min(rows, maxImages)) })
	return func(row int) string {
		all := readPaths()
		if row >= len(all) || d.Unpacked && !filepath.IsLocal(all[row]) {
			return ""
		}
		file := all[row]
		if !filepath.IsAbs(file) {
			file = filepath.Join(filepath.Dir(p.file), file)
		}
		if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() || info.Size() > maxImageBytes {
			return ""
		}
		return file
	}
}

// newColumnScan returns the scan of a row group's column of images, which starts at the row first. A row without
// bytes is read from its file.
func newColumnScan(group parquet.RowGroup, column, first int, findFile func(row int) string) scanFunc {
	return func(emit func([]byte) error) error {
		row := first - 1
		return recoverPanic(func() error {
			return forEachValue(group, column, func(v parquet.Value) error {
				row++
				if !v.IsNull() {
					return emit(v.ByteArray())
				}
				content, _ := os.ReadFile(findFile(row)) // packing reports an empty image
				return emit(content)
			})
		})
	}
}

// newParquetColumn returns a column of a table. names, if any, replace its numbers. The elements of a
// list are joined with "|".
func newParquetColumn(name string, table *parquet.File, index int, names []string) column {
	return column{name, func(wanted func(int) bool, visit func(int, string) error) error {
		row := -1
		isWanted := false
		var elements []string
		finishRow := func() error {
			if !isWanted {
				return nil
			}
			return visit(row, strings.Join(elements, "|"))
		}

		visitValue := func(v parquet.Value) error {
			if v.RepetitionLevel() == 0 {
				if err := finishRow(); err != nil {
					return err
				}
				row++
				isWanted = wanted(row)
				elements = elements[:0]
			}
			if isWanted && !v.IsNull() && len(elements) < maxListElements {
				elements = append(elements, formatParquetCell(v, names))
			}
			return nil
		}

		for _, group := range table.RowGroups() {
			if err := recoverPanic(func() error { return forEachValue(group, index, visitValue) }); err != nil {
				return err
			}
		}
		return finishRow()
	}}
}

// formatParquetCell returns the text of a value, or its name if it is an index into names.
func formatParquetCell(v parquet.Value, names []string) string {
	text := v.String()
	if v.Kind() == parquet.Double { // String rounds to single precision
		text = strconv.FormatFloat(v.Double(), 'f', -1, 64)
	}
	if n, err := strconv.Atoi(text); err == nil && n >= 0 && n < len(names) {
		return names[n]
	}
	return text
}

// addLabel appends a Parquet value as a text or numeric label. Null and empty values become -1.
func (l *labels) addLabel(v parquet.Value) (err error) {
	var number float64
	switch kind := v.Kind(); {
	case v.IsNull() || kind == parquet.ByteArray && len(v.ByteArray()) == 0:
		number = -1
	case kind == parquet.ByteArray:
		l.texts = append(l.texts, string(v.ByteArray()))
		return nil
	case kind == parquet.Boolean:
		number = float64(v.Byte())
	default:
		if number, err = strconv.ParseFloat(v.String(), 64); err != nil {
			return errors.New("labels must be numbers or strings")
		}
	}
	label, err := classIndex(number, len(l.numbers))
	l.numbers = append(l.numbers, label)
	return err
}

// forEachValue visits a column of a row group, one page at a time.
func forEachValue(group parquet.RowGroup, column int, visit func(parquet.Value) error) error {
	pages := group.ColumnChunks()[column].Pages()
	defer pages.Close()
	values := make([]parquet.Value, 256)
	left := group.NumRows()
	isList := false
	for left > 0 || isList { // the last list may continue on another page
		page, err := pages.ReadPage()
		if err == io.EOF && left == 0 {
			break
		} else if err != nil {
			return markCorrupt(err)
		}

		isList = len(page.RepetitionLevels()) > 0
		for r := page.Values(); err == nil; {
			var n int
			n, err = r.ReadValues(values)
			for _, v := range values[:n] {
				if v.RepetitionLevel() == 0 { // it starts a row
					left--
				}
			}
			isStuck := n == 0 && err == nil
			if left < 0 || isStuck {
				return markCorrupt(errors.New("a column has the wrong number of values"))
			}
			for _, v := range values[:n] {
				if err := visit(v); err != nil {
					return err
				}
			}
		}

		parquet.Release(page)
		if err != io.EOF {
			return markCorrupt(err)
		}
	}
	return nil
}
