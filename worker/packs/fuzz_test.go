package packs

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path"
	"path/filepath"
	"testing"

	"mp/data"
	"mp/internal/transfer"
	"mp/run/checkpoint"
)

// An accepted index names a piece for every byte of each pack, and none outside the folder of pieces.
func FuzzStoredIndex(f *testing.F) {
	p := storedPack{SHA256: make([]byte, 32), HeadSHA256: make([]byte, 32), Size: 4096, Side: 32, Pieces: []string{pieceName(nil)}}
	seed, err := json.Marshal(index{Version: indexVersion, Packs: map[data.Split]storedPack{data.Train: p, data.Val: p}})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed)
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, text []byte) {
		if err := os.WriteFile(filepath.Join(dir, indexKey), text, 0o644); err != nil {
			t.Fatal(err)
		}
		s, err := OpenStored(t.Context(), checkpoint.NewFolder(dir))
		if err != nil {
			if !errors.Is(err, data.ErrData) {
				t.Fatalf("got %v, want ErrData", err)
			}
			if bytes.Equal(text, seed) {
				t.Fatalf("the valid index is rejected: %v", err)
			}
			return
		}
		for split, file := range s.describe().files {
			pieces := s.index.Packs[split].Pieces
			if (file.Size-1)/transfer.ChunkSize >= uint64(len(pieces)) {
				t.Errorf("%d pieces for %d bytes", len(pieces), file.Size)
			}
			for _, name := range pieces {
				if path.Dir(pieceKey(name)) != piecesFolder {
					t.Errorf("accepted the piece %q", name)
				}
			}
		}
	})
}
