package checkpoint

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"mp/internal/rundir"
)

func addFiles(f *testing.F, pattern string) {
	paths, err := filepath.Glob(pattern)
	if err != nil || len(paths) == 0 {
		f.Fatalf("%s: %v, %d files", pattern, err, len(paths))
	}
	for _, path := range paths {
		b, err := os.ReadFile(path)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
}

// Any input must yield either ErrFormat or tensors that survive a round trip. Each input is also
// tried with a corrected header length, so that it reaches the header parser.
func FuzzSafetensors(f *testing.F) {
	addFiles(f, "testdata/*.safetensors")
	f.Fuzz(func(t *testing.T, b []byte) {
		checkSafetensors(t, b)
		if end := bytes.LastIndexByte(b, '}') + 1; end > 8 {
			b = bytes.Clone(b)
			binary.LittleEndian.PutUint64(b, uint64(end-8))
			checkSafetensors(t, b)
		}
	})
}

func checkSafetensors(t *testing.T, b []byte) {
	tensors, metadata, err := decodeBytes(b)
	if err != nil {
		if !errors.Is(err, ErrFormat) {
			t.Fatalf("got %v, want ErrFormat", err)
		}
		return
	}
	var again bytes.Buffer
	if err := encodeSafetensors(&again, tensors, metadata); err != nil {
		t.Fatal(err)
	}
	got, _, err := decodeBytes(again.Bytes())
	if err != nil {
		t.Fatal(err)
	}
	compareTensors(t, got, tensors)
}

func FuzzPickle(f *testing.F) {
	for _, name := range []string{"sgd", "adamw", "bare", "groups", "evil"} {
		b, err := os.ReadFile("testdata/" + name + ".pth")
		if err != nil {
			f.Fatal(err)
		}
		from := bytes.Index(b, []byte("\x80"))
		f.Add(b[from:min(len(b), from+3000)])
	}
	f.Add([]byte("\x80\x05\x95\x00\x00\x00\x00\x00\x00\x00\x00}\x94(\x8c\x01a\x94]\x94(K\x01G\x40\x04\x00\x00\x00\x00\x00\x00C\x02xyK\x03\x85eK\x07\x8a\x01\xffu."))
	f.Fuzz(func(t *testing.T, b []byte) {
		v, n, err := unpickle(b)
		if err != nil {
			if !errors.Is(err, ErrFormat) {
				t.Fatalf("got %v, want ErrFormat", err)
			}
			return
		}
		if n < 1 || n > len(b) {
			t.Fatalf("consumed %d of %d bytes", n, len(b))
		}
		findStateDicts(v, "")
	})
}

// FuzzZip fuzzes a complete file of any format, and a zip archive with valid checksums around a
// fuzzed pickle and storage.
func FuzzZip(f *testing.F) {
	paths, err := filepath.Glob("testdata/*.pth")
	if err != nil || len(paths) == 0 {
		f.Fatalf("%v, %d files", err, len(paths))
	}
	for _, path := range paths {
		b, err := os.ReadFile(path)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b, []byte("\x80\x02}."), []byte("12345678"))
	}
	var p pickler
	x := FromFloat32s("fc.weight", []int64{1, 2}, []float32{1, 2})
	p.writeRaw("\x80\x02}(")
	p.writeString("optimizer")
	p.writeRaw("}(")
	p.writeString("param_groups")
	p.writeRaw("]}(")
	p.writeString("params")
	p.writeRaw("](K\x00eua")
	p.writeString("state")
	p.writeRaw("}(K\x00}(")
	p.writeString("momentum_buffer")
	p.writeTensor(0, x)
	p.writeRaw("uuu")
	p.writeString("state_dict")
	p.writeRaw("}(")
	p.writeString(x.Name)
	p.writeTensor(0, x)
	p.writeRaw("uu.")
	archive := buildZip(f, map[string]string{"a/data.pkl": p.b.String(), "a/data/0": string(x.Data)})
	if s, err := decodeFile(bytes.NewReader(archive), int64(len(archive))); err != nil || len(s.Model) != 1 || len(s.Optimizer) != 1 {
		f.Fatalf("the seed is not a checkpoint: %v", err)
	}
	f.Add(archive, p.b.Bytes(), x.Data)
	f.Fuzz(func(t *testing.T, file, pickle, storage []byte) {
		checkFile(t, file)
		checkFile(t, buildZip(t, map[string]string{"a/data.pkl": string(pickle), "a/data/0": string(storage)}))
	})
}

func checkFile(t *testing.T, b []byte) {
	s, err := decodeFile(bytes.NewReader(b), int64(len(b)))
	if err != nil {
		if !errors.Is(err, ErrFormat) {
			t.Fatalf("got %v, want ErrFormat", err)
		}
		return
	}
	var out bytes.Buffer
	if err := encodeSafetensors(&out, s.Model, nil); err != nil {
		t.Fatal(err)
	}
	if err := encodeSafetensors(&out, s.Optimizer, nil); err != nil {
		t.Fatal(err)
	}
}

// A manifest lists only the files of a checkpoint, and any change that its checksum covers is detected.
func FuzzManifest(f *testing.F) {
	want := manifest{Version: manifestVersion, Serial: 3, Meta: Meta{Arch: "resnet8", Job: []byte(`{"epochs":2}`)}, Files: map[string]fileChecksum{modelName: {4, "ab"}}}
	seed, err := want.encode()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed)
	f.Fuzz(func(t *testing.T, text []byte) {
		var m manifest
		if json.Unmarshal(text, &m) != nil {
			return
		}
		withChecksum, err := m.encode()
		if err != nil {
			t.Fatal(err)
		}
		for _, text := range [][]byte{text, withChecksum} {
			m, err := parseManifest("manifest.json", text)
			if err != nil && !errors.Is(err, ErrFormat) {
				t.Fatalf("got %v, want ErrFormat", err)
			}
			for name := range m.Files {
				if err == nil && name != modelName && name != optimizerName {
					t.Errorf("accepted the file %q", name)
				}
			}
		}
		if got, err := parseManifest("manifest.json", text); err == nil && (got.Serial != want.Serial || !maps.Equal(got.Files, want.Files)) {
			t.Errorf("accepted the changed manifest %+v", got)
		}
	})
}

// run.json is rejected as an unsupported directory, or names a job and survives a round trip.
func FuzzRunInfo(f *testing.F) {
	f.Add([]byte(`{"version":2,"uid":"a","job":"job-1","fingerprint":"f","previous":["b"]}`))
	f.Add([]byte(`{"version":3,"uid":7}`))
	f.Add([]byte(`null`))
	f.Fuzz(func(t *testing.T, text []byte) {
		info, err := parseRunInfo(rundir.RunFile, text)
		if err != nil {
			if !errors.Is(err, ErrRunVersion) {
				t.Errorf("got %v, want %v", err, ErrRunVersion)
			}
			return
		}
		written, err := info.encode()
		if err != nil {
			t.Fatal(err)
		}
		again, err := parseRunInfo(rundir.RunFile, written)
		if err != nil || info.UID == "" || again.UID != info.UID || !slices.Equal(again.Previous, info.Previous) {
			t.Errorf("got %+v, %v after a round trip of %+v", again, err, info)
		}
	})
}
