package checkpoint

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// The safetensors format (https://github.com/huggingface/safetensors): 8 bytes with the length N of the header as
// little-endian u64; N bytes of JSON, padded with spaces so that the data starts at a multiple of 8, mapping each
// name to {"dtype", "shape", "data_offsets": [begin, end]} and "__metadata__" to a map of strings; then the data,
// which the tensors cover without holes or overlaps.

// metadataKey is the reserved header key for metadata.
const metadataKey = "__metadata__"

// maxHeader is the reference implementation's limit on the header, in bytes.
const maxHeader = 100_000_000

// encodeSafetensors writes tensors, which may be in any order, and metadata, which may be nil. The
// output is byte-identical to the reference implementation's: tensors are sorted by descending
// element type, which keeps them aligned, and then by name.
func encodeSafetensors(w io.Writer, tensors []Tensor, metadata map[string]string) error {
	order := slices.SortedStableFunc(slices.Values(tensors), func(a, b Tensor) int {
		return cmp.Or(dtypeRank(b.DType)-dtypeRank(a.DType), strings.Compare(a.Name, b.Name))
	})

	head, err := encodeHeader(order, metadata)
	if err != nil {
		return err
	}

	if err := binary.Write(w, binary.LittleEndian, uint64(len(head))); err != nil {
		return err
	}
	if _, err := w.Write(head); err != nil {
		return err
	}
	for _, t := range order {
		if _, err := t.WriteTo(w); err != nil {
			return fmt.Errorf("tensor %s: %w", t.Name, err)
		}
	}
	return nil
}

// dtypeRank orders element types as the reference implementation's Dtype does.
func dtypeRank(d DType) int {
	return slices.Index([]DType{Bool, U8, I8, F8E5M2, F8E4M3, F8E8M0, I16, U16, F16, BF16, I32, U32, F32, C64, F64, I64, U64}, d)
}

// encodeHeader returns the padded JSON header for tensors that are stored in the given order.
func encodeHeader(order []Tensor, metadata map[string]string) ([]byte, error) {
	var b bytes.Buffer
	b.WriteByte('{')
	if len(metadata) > 0 {
		b.WriteString(`"` + metadataKey + `":`)
		if err := writeJSON(&b, metadata); err != nil {
			return nil, err
		}
	}

	seen := make(map[string]bool, len(order))
	offset := int64(0)
	for _, t := range order {
		switch size, err := tensorBytes(t.Shape, t.DType); {
		case err != nil:
			return nil, fmt.Errorf("tensor %q: %w", t.Name, err)
		case size != int64(len(t.Data)):
			return nil, fmt.Errorf("tensor %q: shape %v of %v needs %d bytes, data has %d", t.Name, t.Shape, t.DType, size, len(t.Data))
		case t.Name == metadataKey || seen[t.Name] || !utf8.ValidString(t.Name):
			return nil, fmt.Errorf("tensor %q: the name is reserved, used twice or not UTF-8", t.Name)
		}

		seen[t.Name] = true
		if b.Len() > 1 {
			b.WriteByte(',')
		}
		if err := writeJSON(&b, t.Name); err != nil {
			return nil, err
		}
		shape := strings.ReplaceAll(fmt.Sprint(t.Shape), " ", ",")
		fmt.Fprintf(&b, `:{"dtype":"%v","shape":%s,"data_offsets":[%d,%d]}`, t.DType, shape, offset, offset+int64(len(t.Data)))
		offset += int64(len(t.Data))
	}

	b.WriteByte('}')
	for b.Len()%8 != 0 {
		b.WriteByte(' ')
	}
	if b.Len() > maxHeader {
		return nil, fmt.Errorf("header of %d bytes exceeds the format's %d", b.Len(), maxHeader)
	}
	return b.Bytes(), nil
}

// writeJSON appends v without a trailing newline and without HTML escaping.
func writeJSON(b *bytes.Buffer, v any) error {
	e := json.NewEncoder(b)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return err
	}
	b.Truncate(b.Len() - 1)
	return nil
}

// decodeSafetensors reads a file of size bytes and returns its tensors in name order and its
// metadata, or nil if it has none. It skips tensors of unsupported element types, and allocates about
// size bytes. Errors match ErrFormat, except for I/O errors from r.
// If file is memory-mapped, the tensors point into it instead of being copied from r.
func decodeSafetensors(file io.ReaderAt, r io.Reader, size int64) ([]Tensor, map[string]string, error) {
	var length [8]byte
	if size < 8 {
		return nil, nil, malformed("%d bytes is too short for a safetensors file", size)
	}
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return nil, nil, wrapEOF(err)
	}
	n := binary.LittleEndian.Uint64(length[:])
	if n > maxHeader || int64(n) > size-8 {
		// Do not report n: in a file of another format it is just the first eight bytes.
		return nil, nil, malformed("not a safetensors or torch.save file, or truncated: the header does not fit in %d bytes", size)
	}

	head := make([]byte, n)
	if _, err := io.ReadFull(r, head); err != nil {
		return nil, nil, wrapEOF(err)
	}
	entries, metadata, err := parseHeader(head)
	if err != nil {
		return nil, nil, err
	}

	slices.SortStableFunc(entries, func(a, b headerEntry) int { return cmp.Or(cmp.Compare(a.begin, b.begin), cmp.Compare(a.end, b.end)) })
	dataSize := int64(0)
	for _, e := range entries {
		if e.begin != dataSize {
			return nil, nil, malformed("tensor %q starts at byte %d of the data, expected %d: a gap or an overlap", e.Name, e.begin, dataSize)
		}
		dataSize = e.end
	}
	if dataSize != size-8-int64(n) {
		return nil, nil, malformed("the header describes %d bytes of data, but the file has %d: it is truncated or has trailing data",
			dataSize, size-8-int64(n))
	}

	var data []byte
	if m, ok := file.(mapping); ok {
		if data, err = readRange(m, size-dataSize, dataSize); err != nil {
			return nil, nil, err
		}
	} else {
		data = make([]byte, dataSize)
		if _, err := io.ReadFull(r, data); err != nil {
			return nil, nil, wrapEOF(err)
		}
	}

	tensors := make([]Tensor, 0, len(entries))
	for _, e := range entries {
		if e.DType != 0 {
			e.Data = data[e.begin:e.end:e.end]
			tensors = append(tensors, e.Tensor)
		}
	}
	sortByName(tensors)
	return tensors, metadata, nil
}

// malformed returns an error that matches ErrFormat.
func malformed(format string, args ...any) error {
	return fmt.Errorf("%w: "+format, append([]any{ErrFormat}, args...)...)
}

// wrapEOF reports an unexpected EOF as a truncated file, which matches ErrFormat. Other I/O errors
// are returned unchanged.
func wrapEOF(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return malformed("the file is truncated")
	}
	return err
}

// headerEntry is a tensor without its data. begin and end are byte offsets from the end of the
// header. DType is 0 for an unsupported type, such as F4.
type headerEntry struct {
	Tensor
	begin, end int64
}

// parseHeader uses json/v2, which rejects duplicate keys.
func parseHeader(head []byte) ([]headerEntry, map[string]string, error) {
	if !utf8.Valid(head) {
		return nil, nil, malformed("the header is not UTF-8")
	}
	if !startsJSONObject(head) {
		return nil, nil, malformed("the header does not start with {: not a safetensors file")
	}

	var fields map[string]jsontext.Value
	var metadata map[string]string
	err := jsonv2.Unmarshal(head, &fields)
	if text, ok := fields[metadataKey]; ok && err == nil {
		err = jsonv2.Unmarshal(text, &metadata)
		delete(fields, metadataKey)
	}
	if err != nil {
		return nil, nil, malformed("header: %v", err)
	}

	var entries []headerEntry
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		e, err := parseEntry(fields[name])
		if err != nil {
			return nil, nil, malformed("header: tensor %q: %v", name, err)
		}
		e.Name = name
		entries = append(entries, e)
	}
	return entries, metadata, nil
}

func startsJSONObject(text []byte) bool {
	return bytes.HasPrefix(bytes.TrimLeft(text, " \t\r\n"), []byte("{"))
}

// parseInts parses an array of at most limit non-negative integers.
func parseInts(text jsontext.Value, limit int) ([]int64, error) {
	if bytes.Count(text, []byte(",")) >= limit {
		return nil, fmt.Errorf("more than %d numbers", limit)
	}
	var numbers []jsontext.Value
	err := jsonv2.Unmarshal(text, &numbers)
	out := make([]int64, len(numbers))
	for i, number := range numbers {
		var syntaxErr error
		if out[i], syntaxErr = strconv.ParseInt(string(number), 10, 64); syntaxErr != nil || out[i] < 0 {
			return nil, fmt.Errorf("%.40s is not an integer >= 0", number)
		}
	}
	return out, err
}

// parseEntry parses one tensor's dtype, shape and offsets, and checks that they agree. It does not
// set the name.
func parseEntry(text jsontext.Value) (e headerEntry, err error) {
	var fields struct { // the safetensors library also ignores other keys
		DType   *string        `json:"dtype"`
		Shape   jsontext.Value `json:"shape"`
		Offsets jsontext.Value `json:"data_offsets"`
	}
	if err := jsonv2.Unmarshal(text, &fields); err != nil {
		return e, err
	}
	if fields.DType == nil || fields.Shape.Kind() != '[' || !bytes.Contains(fields.Offsets, []byte(",")) {
		return e, errors.New("dtype, shape or data_offsets is missing")
	}
	if e.Shape, err = parseInts(fields.Shape, maxDims); err != nil {
		return e, err
	}
	offsets, err := parseInts(fields.Offsets, 2)
	if err != nil {
		return e, err
	}

	e.DType = findDType(func(names dtypeNames) bool { return names.safetensors == *fields.DType })
	e.begin = offsets[0]
	e.end = offsets[1]
	if e.DType == 0 && e.end >= e.begin {
		return e, nil
	}

	size, err := tensorBytes(e.Shape, e.DType)
	if err == nil && size != e.end-e.begin {
		err = fmt.Errorf("shape %v of %v needs %d bytes, data_offsets span %d", e.Shape, e.DType, size, e.end-e.begin)
	}
	return e, err
}
