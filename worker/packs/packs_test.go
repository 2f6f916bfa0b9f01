package packs

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"mp/data/pack"
	"mp/data/synth"
	"mp/protocol/mppb"
	"mp/test/testjob"
)

// faultyServer is a Server that counts the pieces that it sends and can inject faults.
type faultyServer struct {
	*Server
	corruptPiece, dieAfter int64 // number of the piece to corrupt, and of the last piece to send; 0 disables the fault
	sent                   atomic.Int64
}

func (w *faultyServer) Pack(r *mppb.PackRequest, to grpc.ServerStreamingServer[mppb.PackPart]) error {
	if r.Bytes == 0 {
		return w.Server.Pack(r, to)
	}
	n := w.sent.Add(1)
	if w.dieAfter > 0 && n > w.dieAfter {
		return errors.New("injected failure")
	}
	return w.Server.Pack(r, corruptingStream{to, n == w.corruptPiece})
}

type corruptingStream struct {
	grpc.ServerStreamingServer[mppb.PackPart]
	corrupt bool
}

func (d corruptingStream) Send(p *mppb.PackPart) error {
	if d.corrupt && len(p.Data) > 0 {
		p.Data = slices.Clone(p.Data)
		p.Data[0]++
	}
	return d.ServerStreamingServer.Send(p)
}

// testCluster maps the addresses of in-process peers to their listeners.
type testCluster map[string]*bufconn.Listener

func (c testCluster) add(t *testing.T, name string, s mppb.ImagesServer) {
	l := bufconn.Listen(1 << 20)
	server := grpc.NewServer()
	mppb.RegisterImagesServer(server, s)
	go server.Serve(l)
	t.Cleanup(server.Stop)
	c[name] = l
}

func (c testCluster) config(cache *Cache) Config {
	return Config{
		Cache: cache, Logger: slog.New(slog.DiscardHandler),
		Peers: func(context.Context) (all []Peer, _ error) {
			for name := range c {
				all = append(all, Peer{Address: name, Connect: c.connect})
			}
			return all, nil
		},
	}
}

func (c testCluster) connect(address string) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, a string) (net.Conn, error) { return c[address].DialContext(ctx) }))
}

// newPacks creates synthetic training and validation packs. The training pack has three pieces.
func newPacks(t *testing.T, seed uint64) []*pack.Pack {
	t.Helper()
	dir := t.TempDir()
	if err := testjob.WriteImages(t.Context(), synth.Config{Dir: dir, Classes: 4, Train: 400, Val: 4, Seed: seed}); err != nil {
		t.Fatal(err)
	}
	var all []*pack.Pack
	for _, split := range Splits {
		p, err := pack.Open(pack.Path(dir, split))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { p.Close() })
		all = append(all, p)
	}
	return all
}

// checkFetched checks that folder has valid copies of the packs.
func checkFetched(t *testing.T, folder string, want []*pack.Pack) {
	t.Helper()
	for _, w := range want {
		p, err := pack.Open(pack.Path(folder, w.Split()))
		if err != nil {
			t.Fatal(err)
		}
		if p.Hash() != w.Hash() {
			t.Errorf("the %s pack has the wrong hash", w.Split())
		}
		if err := errors.Join(p.Verify(), p.Close()); err != nil {
			t.Error(err)
		}
	}
}

// One peer corrupts a piece, another fails, and a third has a different dataset.
func TestFetchFromSeveralPeers(t *testing.T) {
	t.Parallel()
	images, others := newPacks(t, 1), newPacks(t, 2)
	c := testCluster{}
	c.add(t, "corrupts", &faultyServer{Server: NewServer(images...), corruptPiece: 1})
	c.add(t, "dies", &faultyServer{Server: NewServer(images...), dieAfter: 1})
	c.add(t, "others", &faultyServer{Server: NewServer(others...)})
	c.add(t, "none", mppb.UnimplementedImagesServer{})
	config := c.config(&Cache{Dir: t.TempDir()})
	var last, total int64
	config.Progress = func(done, all int64) { last, total = done, all }
	folder, release, err := Fetch(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	checkFetched(t, folder, images)
	if want := images[0].Size() + images[1].Size(); last != want || total != want {
		t.Errorf("the last progress was %d of %d bytes, want %d", last, total, want)
	}
	if err := config.Cache.Remove(filepath.Base(folder)); err == nil {
		t.Error("an entry in use was removed")
	}
	release()

	again, release, err := Fetch(t.Context(), testCluster{"corrupts": c["corrupts"]}.config(config.Cache)) // nothing is missing
	if err != nil || again != folder {
		t.Fatalf("second fetch: got %s, want %s: %v", again, folder, err)
	}
	release()
}

// A resumed fetch keeps the pieces that it has, unless they were corrupted in the meantime.
func TestFetchResumes(t *testing.T) {
	t.Parallel()
	images := newPacks(t, 3)
	c := testCluster{}
	c.add(t, "dies", &faultyServer{Server: NewServer(images...), dieAfter: 2})
	cache := &Cache{Dir: t.TempDir()}
	ctx, cancel := context.WithCancel(t.Context())
	config := c.config(cache)
	pieces := 0
	config.Progress = func(int64, int64) {
		if pieces++; pieces == 2 {
			cancel()
		}
	}
	if _, _, err := Fetch(ctx, config); !errors.Is(err, context.Canceled) {
		t.Fatalf("canceled fetch: got %v, want context.Canceled", err)
	}
	parts, err := filepath.Glob(filepath.Join(cache.Dir, "*", "train.pack.part"))
	if err != nil || len(parts) != 1 {
		t.Fatalf("got partial files %v, %v; want one", parts, err)
	}
	f, err := os.OpenFile(parts[0], os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt([]byte("damage"), 100); err != nil { // in the first piece
		t.Fatal(err)
	}
	f.Close()
	rest := &faultyServer{Server: NewServer(images...)}
	c = testCluster{}
	c.add(t, "sends the rest", rest)
	folder, release, err := Fetch(t.Context(), c.config(cache))
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	checkFetched(t, folder, images)
	if n := rest.sent.Load(); n != 3 { // the corrupt and the missing training piece, and the validation piece
		t.Errorf("%d pieces were sent again, want 3", n)
	}
}

func TestCacheEnforcesLimit(t *testing.T) {
	t.Parallel()
	first, second := newPacks(t, 4), newPacks(t, 5)
	size := first[0].Size() + first[1].Size()
	fetch := func(images []*pack.Pack, cache *Cache) (string, func(), error) {
		c := testCluster{}
		c.add(t, "one", NewServer(images...))
		return Fetch(t.Context(), c.config(cache))
	}
	cache := &Cache{Dir: t.TempDir(), Limit: size * 3 / 2}
	old, release, err := fetch(first, cache)
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := fetch(second, cache); !errors.Is(err, ErrTooLarge) || !strings.Contains(err.Error(), "in use") {
		t.Errorf("cache filled by an entry in use: got %v, want ErrTooLarge", err)
	}
	release()
	_, release, err = fetch(second, cache)
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	if _, err := os.Stat(old); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the older entry was not evicted: %v", err)
	}
	_, _, err = fetch(first, &Cache{Dir: t.TempDir(), Limit: size / 2})
	if !errors.Is(err, ErrTooLarge) || !strings.Contains(err.Error(), "--cache-size") {
		t.Errorf("dataset above the limit: got %v, want ErrTooLarge", err)
	}
	all, err := cache.List()
	if err != nil || len(all) != 1 {
		t.Fatalf("got entries %+v, %v; want one", all, err)
	}
	if !all[0].InUse || all[0].Bytes < size {
		t.Errorf("got entry %+v, want it in use with at least %d bytes", all[0], size)
	}
}
