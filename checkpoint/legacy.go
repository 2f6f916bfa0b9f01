package checkpoint

import (
	"bytes"
	"encoding/binary"
	"io"

	"mp/internal/pickle"
)

// legacyMagic is the integer 0x1950a86a20f9469cfc6c that starts files of torch.save before PyTorch 1.6.
const legacyMagic = "\x6c\xfc\x9c\x46\xf9\x20\x6a\xa8\x50\x19"

// isLegacy tells whether a file begins with the pickle of legacyMagic: PROTO, from protocol 4 on FRAME, and LONG1 of 10 bytes.
func isLegacy(head []byte) bool {
	at := bytes.Index(head[:min(len(head), 32)], []byte("\x8a\x0a"+legacyMagic))
	return (at == 2 || at == 11) && head[0] == 0x80
}

// openTorchLegacy reads that format: the pickles of the magic number, the format's version, the writing machine, the
// object, and the list of storage keys, one after another; then, for each key, the storage's number of elements as
// 8 bytes and its data. Errors match ErrFormat, except what r itself returns.
func openTorchLegacy(r io.ReaderAt, size int64) (torchFile, error) {
	head := make([]byte, min(size, maxPickle))
	if _, err := io.ReadFull(io.NewSectionReader(r, 0, size), head); err != nil {
		return torchFile{}, shortRead(err)
	}
	types := map[string]DType{}
	var parts [5]any // magic, version, machine, object, keys
	at := 0
	for i := range parts {
		v, n, err := unpickleNoting(head[at:], types)
		if err != nil {
			return torchFile{}, err
		}
		parts[i] = v
		at += n
	}
	if parts[0] != pickle.BigInt(legacyMagic) || parts[1] != int64(1001) {
		return torchFile{}, malformed("not a torch.save file")
	}
	if machine, ok := parts[2].(*pickle.Dict); !ok || machine.Get("little_endian") != true {
		return torchFile{}, malformed("the file was written on a big-endian machine: save it again with a newer PyTorch")
	}
	keys, ok := parts[4].(*pickle.List)
	if !ok {
		return torchFile{}, malformed("the list of storages is missing")
	}
	type place struct{ from, numel int64 }
	places := map[string]place{}
	from := int64(at)
	for _, k := range keys.Items {
		key, ok := k.(string)
		dtype, known := types[key]
		if !ok || !known {
			return torchFile{}, malformed("storage %v is listed but not used", k)
		}
		var count [8]byte
		if _, err := r.ReadAt(count[:], from); err != nil {
			return torchFile{}, shortRead(err)
		}
		n := int64(binary.LittleEndian.Uint64(count[:]))
		length, err := dataBytes([]int64{n}, dtype)
		if err != nil || length > size-from-8 {
			return torchFile{}, malformed("storage %s: %d elements exceed the file size; the file is truncated, download or copy it again", key, n)
		}
		places[key] = place{from + 8, n}
		from += 8 + length
	}
	cache := map[string][]byte{}
	return torchFile{parts[3], func(ref storageRef) ([]byte, error) {
		p, ok := places[ref.key]
		if !ok || p.numel*int64(types[ref.key].Size()) != ref.numel*int64(ref.dtype.Size()) {
			return nil, malformed("storage %s does not match its description in the pickle", ref.key)
		}
		if data, ok := cache[ref.key]; ok {
			return data, nil
		}
		data, err := part(r, p.from, ref.numel*int64(ref.dtype.Size()))
		if err != nil {
			return nil, err
		}
		cache[ref.key] = data
		return data, nil
	}}, nil
}
