package checkpoint

import (
	"archive/zip"
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"mp/internal/outputs"
	"mp/internal/perm"
)

// Keys of Export's metadata in a .safetensors file.
const (
	exportMetaKey   = "mp.meta"
	exportDigestKey = "mp.digest"
)

// networkKey is the .safetensors metadata key of a network's graph, as written by
// mp_trainer.export.
const networkKey = "mp.network"

// Export writes the model of s, without the optimizer state, to a single file; see outputs.Create. The
// extension selects the format:
//   - .safetensors: the metadata also contains Meta (epoch, accuracy, job and so on) and the digest of the weights.
//   - .pth, .pt, .pth.tar: a dictionary for torch.load with the keys epoch, model_arch, state_dict and best_acc1,
//     and the class names and preprocessing from Meta.Images (classes, image_size, mean, std and so on).
func Export(path string, s *State) error {
	var fill func(io.Writer) error
	switch {
	case strings.HasSuffix(path, ".safetensors"):
		meta, err := json.Marshal(s.Meta)
		if err != nil {
			return fmt.Errorf("export %s: %w", path, err)
		}
		metadata, err := s.Meta.describeModel()
		if err != nil {
			return fmt.Errorf("export %s: %w", path, err)
		}
		metadata[exportMetaKey] = string(meta)
		metadata[exportDigestKey] = Digest(s.Model)
		fill = func(w io.Writer) error { return encodeSafetensors(w, s.Model, metadata) }
	case HasTorchExtension(path):
		fill = func(w io.Writer) error { return encodeTorch(w, s) }
	default:
		return fmt.Errorf("export %s: %w: the name must end in .safetensors, .pth, .pt or .pth.tar", path, ErrFormat)
	}

	if err := outputs.Replace(path, perm.File, fill); err != nil {
		return fmt.Errorf("export %s: %w", path, err)
	}
	return nil
}

// HasTorchExtension reports whether path has an extension that is conventional for torch.save files.
func HasTorchExtension(path string) bool {
	base := filepath.Base(path)
	return strings.HasSuffix(base, ".pth") || strings.HasSuffix(base, ".pt") || strings.HasSuffix(base, ".pth.tar")
}

// encodeTorch writes s in the zip format of torch.save, with pickle protocol 2 and one storage per
// tensor. It uses only globals that torch.load(weights_only=True) allows.
func encodeTorch(w io.Writer, s *State) error {
	var p pickler
	p.writeRaw("\x80\x02}(")
	p.writeString("epoch")
	p.writeInt(int64(s.Meta.Epoch))
	p.writeString("model_arch")
	p.writeString(s.Meta.Arch)
	p.writeString("best_acc1")
	p.writeFloat(s.Meta.BestTop1)
	s.Meta.Images.writePickle(&p)

	p.writeString("state_dict")
	p.writeRaw("ccollections\nOrderedDict\n)R(")
	for i, t := range s.Model {
		if size, err := tensorBytes(t.Shape, t.DType); err != nil || size != int64(len(t.Data)) {
			return fmt.Errorf("tensor %q: shape %v of %v does not match %d bytes (%v)", t.Name, t.Shape, t.DType, len(t.Data), err)
		}
		p.writeString(t.Name)
		p.writeTensor(i, t)
	}
	p.writeRaw("u")
	p.writeModuleVersions(s.ModuleVersions)
	p.writeRaw("u.")

	archive := zip.NewWriter(w)
	for _, e := range append([]archiveEntry{
		{"data.pkl", p.b.Bytes()}, {"byteorder", []byte("little")}, {"version", []byte("3\n")},
	}, storageEntries(s.Model)...) {
		header := &zip.FileHeader{
			Name: "archive/" + e.name, Method: zip.Store, CRC32: crc32.ChecksumIEEE(e.data),
			CompressedSize64: uint64(len(e.data)), UncompressedSize64: uint64(len(e.data)),
		}
		out, err := archive.CreateRaw(header)
		if err != nil {
			return err
		}
		if _, err := out.Write(e.data); err != nil {
			return err
		}
	}
	return archive.Close()
}

type archiveEntry struct {
	name string
	data []byte
}

// storageEntries returns one zip entry, data/INDEX, with the bytes of each tensor.
func storageEntries(tensors []Tensor) []archiveEntry {
	out := make([]archiveEntry, len(tensors))
	for i, t := range tensors {
		out[i] = archiveEntry{fmt.Sprintf("data/%d", i), t.Data}
	}
	return out
}

// pickler emits pickle opcodes.
type pickler struct{ b bytes.Buffer }

func (p *pickler) writeRaw(s string) { p.b.WriteString(s) }

func (p *pickler) writeString(s string) {
	p.writeRaw("X")
	p.b.Write(binary.LittleEndian.AppendUint32(nil, uint32(len(s))))
	p.writeRaw(s)
}

func (p *pickler) writeInt(n int64) {
	p.writeRaw("\x8a\x08")
	p.b.Write(binary.LittleEndian.AppendUint64(nil, uint64(n)))
}

func (p *pickler) writeFloat(v float64) {
	p.writeRaw("G")
	p.b.Write(binary.BigEndian.AppendUint64(nil, math.Float64bits(v)))
}

func (p *pickler) writeIntTuple(values []int64) {
	p.writeRaw("(")
	for _, v := range values {
		p.writeInt(v)
	}
	p.writeRaw("t")
}

// writeModuleVersions sets the attribute _metadata of the state dict that was just written.
func (p *pickler) writeModuleVersions(versions map[string]int) {
	if len(versions) == 0 {
		return
	}
	p.writeRaw("}")
	p.writeString("_metadata")
	p.writeRaw("}(")
	for _, module := range slices.Sorted(maps.Keys(versions)) {
		p.writeString(module)
		p.writeRaw("}")
		p.writeString("version")
		p.writeInt(int64(versions[module]))
		p.writeRaw("s")
	}
	p.writeRaw("usb")
}

// writeTensor writes torch._utils._rebuild_tensor_v2(storage, 0, shape, strides, False, OrderedDict()).
func (p *pickler) writeTensor(key int, t Tensor) {
	p.writeRaw("ctorch._utils\n_rebuild_tensor_v2\n((")
	p.writeString("storage")
	p.writeRaw("ctorch\n" + dtypes[t.DType].storage + "\n")
	p.writeString(fmt.Sprint(key))
	p.writeString("cpu")
	p.writeInt(int64(t.Len()))
	p.writeRaw("tQ")
	p.writeInt(0)
	p.writeIntTuple(t.Shape)

	stride := make([]int64, len(t.Shape))
	next := int64(1)
	for d := len(stride) - 1; d >= 0; d-- {
		stride[d] = next
		next *= max(t.Shape[d], 1)
	}
	p.writeIntTuple(stride)
	p.writeRaw("\x89ccollections\nOrderedDict\n)RtR")
}
