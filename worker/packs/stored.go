package packs

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"mp/data"
	"mp/data/pack"
	"mp/internal/transfer"
	"mp/protocol/mppb"
)

// Store is an object store, such as an S3 bucket. It is the subset of checkpoint.Store that is
// needed to push and fetch datasets.
type Store interface {
	Put(ctx context.Context, key string, from io.Reader, size int64) error
	Get(ctx context.Context, key string) (io.ReadCloser, error)
	List(ctx context.Context, dir string) ([]string, error)
}

// A dataset in a store consists of pieces named by their SHA-256, and an index that is written
// last. A push can therefore resume, and does not disturb downloads of the previous dataset.
const (
	indexKey      = "images.json"
	piecesFolder  = "pieces"
	indexVersion  = 1
	maxIndexBytes = 256 << 20 // enough for a 30 TB dataset
)

// index is the JSON object that lists a dataset's packs and their pieces.
type index struct {
	Version int                       `json:"version"`
	Packs   map[data.Split]storedPack `json:"packs"`
}

// storedPack describes a pack: the hashes of its content and header, its file size, its image size
// (Side), and the names of its pieces. All pieces but the last have transfer.ChunkSize bytes.
type storedPack struct {
	SHA256     []byte   `json:"sha256"`
	HeadSHA256 []byte   `json:"head_sha256"`
	Size       uint64   `json:"size"`
	Side       uint32   `json:"side"`
	Pieces     []string `json:"pieces"`
}

func (p storedPack) file() *mppb.PackFile {
	return &mppb.PackFile{Sha256: p.SHA256, HeadSha256: p.HeadSHA256, Size: p.Size, Side: p.Side}
}

// isValid reports whether p is plausible and has a well-formed name for each of its pieces.
func (p storedPack) isValid() bool {
	isInvalidName := func(name string) bool {
		sum, err := hex.DecodeString(name)
		return err != nil || len(sum) != sha256.Size
	}
	return isValidPackFile(p.file()) && len(p.Pieces) == numPieces(p.Size) && !slices.ContainsFunc(p.Pieces, isInvalidName)
}

func numPieces(size uint64) int {
	return int((size + transfer.ChunkSize - 1) / transfer.ChunkSize)
}

func pieceName(piece []byte) string {
	sum := sha256.Sum256(piece)
	return hex.EncodeToString(sum[:])
}

// pieceKey returns the object name of a piece.
func pieceKey(name string) string { return piecesFolder + "/" + name }

// Push uploads packs to a store, replacing its dataset. It skips pieces that the store already has,
// and returns the number of bytes sent.
func Push(ctx context.Context, to Store, all []*pack.Pack, progress func(done, total int64)) (sent int64, err error) {
	existing, err := to.List(ctx, piecesFolder)
	if err != nil {
		return 0, err
	}
	var mu sync.Mutex // guards sent and done
	var done, total int64
	for _, p := range all {
		if err := p.CheckAll(ctx); err != nil { // workers would reject every download of it
			return 0, err
		}
		total += p.Size()
	}
	x := index{Version: indexVersion, Packs: map[data.Split]storedPack{}}
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(maxConcurrentPieces)
	for _, p := range all {
		f := describePack(p)
		names := make([]string, numPieces(f.Size))
		x.Packs[p.Split()] = storedPack{SHA256: f.Sha256, HeadSHA256: f.HeadSha256, Size: f.Size, Side: f.Side, Pieces: names}
		for i := range names {
			group.Go(func() error {
				if err := groupCtx.Err(); err != nil {
					return err
				}
				from := int64(i) * transfer.ChunkSize
				size := min(transfer.ChunkSize, p.Size()-from)
				piece := make([]byte, size)
				if _, err := p.File().ReadAt(piece, from); err != nil {
					return fmt.Errorf("read %s: %w", p.Path(), err)
				}
				names[i] = pieceName(piece)
				_, known := slices.BinarySearch(existing, pieceKey(names[i]))
				if !known {
					if err := to.Put(groupCtx, pieceKey(names[i]), bytes.NewReader(piece), size); err != nil {
						return err
					}
				}
				mu.Lock()
				defer mu.Unlock()
				done += size
				if !known {
					sent += size
				}
				progress(done, total)
				return nil
			})
		}
	}
	if err := group.Wait(); err != nil {
		return sent, fmt.Errorf("%w; run the same command to resume", err)
	}
	text, err := json.Marshal(x)
	if err != nil {
		return sent, err
	}
	return sent, to.Put(ctx, indexKey, bytes.NewReader(text), int64(len(text)))
}

// Stored is a dataset that Push has uploaded to a store.
type Stored struct {
	store Store
	dir   string // of the index
	index index
}

// OpenStored reads a store's index. The error wraps data.ErrData if the index is missing or
// invalid.
func OpenStored(ctx context.Context, store Store) (*Stored, error) { return openStored(ctx, store, "") }

func openStored(ctx context.Context, store Store, dir string) (*Stored, error) {
	r, err := store.Get(ctx, path.Join(dir, indexKey))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: %s not found: upload the dataset with `mp data push`", data.ErrData, indexKey)
	}
	if err != nil {
		return nil, err
	}
	defer r.Close()
	text, err := io.ReadAll(io.LimitReader(r, maxIndexBytes))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", indexKey, err)
	}
	s := &Stored{store: store, dir: dir}
	err = json.Unmarshal(text, &s.index)
	if s.index.Version > indexVersion {
		return nil, fmt.Errorf("%w: %s has version %d, and this mp reads %d: upgrade mp",
			data.ErrData, indexKey, s.index.Version, indexVersion)
	}
	for _, split := range Splits {
		if err != nil || !s.index.Packs[split].isValid() {
			return nil, fmt.Errorf("%w: %s does not describe %s images: upload it again with `mp data push`", data.ErrData, indexKey, split)
		}
	}
	return s, nil
}

// describe returns the hashes and sizes of the dataset's packs.
func (s *Stored) describe() datasetDescription {
	o := datasetDescription{files: map[data.Split]*mppb.PackFile{}}
	for _, split := range Splits {
		o.files[split] = s.index.Packs[split].file()
	}
	return o
}

// pieceSources returns several connections to the store, because a single one is slow.
func (s *Stored) pieceSources() (all []pieceSource) {
	for i := range maxConcurrentPieces {
		all = append(all, pieceSource{name: fmt.Sprint("store ", i), warnAtOnce: true, open: func() (readPieceFunc, func() error, error) {
			return func(ctx context.Context, r *mppb.PackRequest, buf []byte) (transfer.ChunkSet, error) {
				return nil, s.readPiece(ctx, r, buf)
			}, func() error { return nil }, nil
		}})
	}
	return all
}

// readPiece downloads the requested piece into buf and verifies its SHA-256.
func (s *Stored) readPiece(ctx context.Context, request *mppb.PackRequest, buf []byte) error {
	name := s.index.Packs[data.Split(request.Split)].Pieces[request.From/transfer.ChunkSize]
	r, err := s.store.Get(ctx, path.Join(s.dir, pieceKey(name)))
	if err != nil {
		return err
	}
	defer r.Close()
	if _, err := io.ReadFull(transfer.NewProgressReader(ctx, r), buf); err != nil {
		return fmt.Errorf("read %s: %w", pieceKey(name), err)
	}
	if pieceName(buf) != name {
		return fmt.Errorf("%s is damaged: remove it from the store, and run `mp data push` again", pieceKey(name))
	}
	return nil
}
