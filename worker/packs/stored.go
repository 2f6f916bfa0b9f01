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

// Store keeps objects under keys, as a checkpoint.Store does.
type Store interface {
	Put(ctx context.Context, key string, from io.Reader, size int64) error
	Get(ctx context.Context, key string) (io.ReadCloser, error)
	List(ctx context.Context, dir string) ([]string, error)
}

// Images in a store are pieces that are named by their SHA-256, and an index of them, which is written last. So a push goes on where it stopped,
// and does not disturb those who fetch the images of the one before.
const (
	indexKey      = "images.json"
	piecesFolder  = "pieces"
	indexVersion  = 1
	maxIndexBytes = 256 << 20 // of 30 TB
)

type index struct {
	Version int                       `json:"version"`
	Packs   map[data.Split]storedPack `json:"packs"`
}

// storedPack is a mppb.PackFile with the names of its pieces, each but the last of transfer.ArrivalPiece bytes.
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

func piecesOf(size uint64) int {
	return int((size + transfer.ArrivalPiece - 1) / transfer.ArrivalPiece)
}

func nameOf(piece []byte) string {
	sum := sha256.Sum256(piece)
	return hex.EncodeToString(sum[:])
}

func keyOf(name string) string { return piecesFolder + "/" + name }

// Push brings packs to a store, in place of the images that it has, and returns how many bytes it had to send.
func Push(ctx context.Context, to Store, all []*pack.Pack, progress func(done, total int64)) (sent int64, err error) {
	there, err := to.List(ctx, piecesFolder)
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
	group, sending := errgroup.WithContext(ctx)
	group.SetLimit(mostSources)
	for _, p := range all {
		f := describe(p)
		names := make([]string, piecesOf(f.Size))
		x.Packs[p.Split()] = storedPack{SHA256: f.Sha256, HeadSHA256: f.HeadSha256, Size: f.Size, Side: f.Side, Pieces: names}
		for i := range names {
			group.Go(func() error {
				if err := sending.Err(); err != nil {
					return err
				}
				from := int64(i) * transfer.ArrivalPiece
				size := min(transfer.ArrivalPiece, p.Size()-from)
				piece := make([]byte, size)
				if _, err := p.File().ReadAt(piece, from); err != nil {
					return fmt.Errorf("read %s: %w", p.Path(), err)
				}
				names[i] = nameOf(piece)
				_, known := slices.BinarySearch(there, keyOf(names[i]))
				if !known {
					if err := to.Put(sending, keyOf(names[i]), bytes.NewReader(piece), size); err != nil {
						return err
					}
				}
				mu.Lock()
				defer mu.Unlock()
				if done += size; !known {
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

// Stored are the images that Push has brought to a store.
type Stored struct {
	store Store
	dir   string // of the index
	index index
}

// OpenStored reads what a store has. Where that is nothing that can be fetched, the error is a data.ErrData.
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
		return nil, fmt.Errorf("%w: %s has version %d, and this mp reads %d: upgrade mp", data.ErrData, indexKey, s.index.Version, indexVersion)
	}
	noName := func(name string) bool {
		sum, err := hex.DecodeString(name)
		return err != nil || len(sum) != sha256.Size
	}
	for _, split := range Splits {
		if p := s.index.Packs[split]; err != nil || !possible(p.file()) || len(p.Pieces) != piecesOf(p.Size) || slices.ContainsFunc(p.Pieces, noName) {
			return nil, fmt.Errorf("%w: %s does not describe %s images: upload it again with `mp data push`", data.ErrData, indexKey, split)
		}
	}
	return s, nil
}

func (s *Stored) offer() offer {
	o := offer{files: map[data.Split]*mppb.PackFile{}}
	for _, split := range Splits {
		o.files[split] = s.index.Packs[split].file()
	}
	return o
}

// sources are the store's connections: one alone is slow.
func (s *Stored) sources() (all []source) {
	for i := range mostSources {
		all = append(all, source{name: fmt.Sprint("store ", i), vital: true, open: func() (readPiece, func() error, error) {
			return s.read, func() error { return nil }, nil
		}})
	}
	return all
}

func (s *Stored) read(ctx context.Context, request *mppb.PackRequest, into []byte) error {
	name := s.index.Packs[data.Split(request.Split)].Pieces[request.From/transfer.ArrivalPiece]
	r, err := s.store.Get(ctx, path.Join(s.dir, keyOf(name)))
	if err != nil {
		return err
	}
	defer r.Close()
	if _, err := io.ReadFull(transfer.Watch(ctx, r), into); err != nil {
		return fmt.Errorf("read %s: %w", keyOf(name), err)
	}
	if nameOf(into) != name {
		return fmt.Errorf("%s is damaged: remove it from the store, and run `mp data push` again", keyOf(name))
	}
	return nil
}
