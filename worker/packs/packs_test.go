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

// worker is one that has images, or damages what it sends.
type worker struct {
	*Server
	damage, dieAfter int64 // pieces: this one arrives changed; after so many it sends no more. 0: never
	sent             atomic.Int64
}

func (w *worker) Pack(r *mppb.PackRequest, to grpc.ServerStreamingServer[mppb.PackPart]) error {
	if r.Bytes == 0 {
		return w.Server.Pack(r, to)
	}
	n := w.sent.Add(1)
	if w.dieAfter > 0 && n > w.dieAfter {
		return errors.New("it is gone")
	}
	return w.Server.Pack(r, damaging{to, n == w.damage})
}

type damaging struct {
	grpc.ServerStreamingServer[mppb.PackPart]
	now bool
}

func (d damaging) Send(p *mppb.PackPart) error {
	if d.now && len(p.Data) > 0 {
		p.Data = slices.Clone(p.Data)
		p.Data[0]++
	}
	return d.ServerStreamingServer.Send(p)
}

// cluster is workers by their addresses.
type cluster map[string]*bufconn.Listener

func (c cluster) add(t *testing.T, name string, s mppb.ImagesServer) {
	l := bufconn.Listen(1 << 20)
	server := grpc.NewServer()
	mppb.RegisterImagesServer(server, s)
	go server.Serve(l)
	t.Cleanup(server.Stop)
	c[name] = l
}

func (c cluster) config(cache *Cache) Config {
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

func (c cluster) connect(address string) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, a string) (net.Conn, error) { return c[address].DialContext(ctx) }))
}

// paint makes packs of images, of which that of train has three pieces.
func paint(t *testing.T, seed uint64) []*pack.Pack {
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

// fetched checks that a folder has these packs.
func fetched(t *testing.T, folder string, want []*pack.Pack) {
	t.Helper()
	for _, w := range want {
		p, err := pack.Open(pack.Path(folder, w.Split()))
		if err != nil {
			t.Fatal(err)
		}
		if p.Hash() != w.Hash() {
			t.Errorf("the %s images are others", w.Split())
		}
		if err := errors.Join(p.Verify(), p.Close()); err != nil {
			t.Error(err)
		}
	}
}

// One worker damages a piece, another one dies, and a third has other images.
func TestImagesComeFromSeveralWorkers(t *testing.T) {
	t.Parallel()
	images, others := paint(t, 1), paint(t, 2)
	c := cluster{}
	c.add(t, "damages", &worker{Server: NewServer(images...), damage: 1})
	c.add(t, "dies", &worker{Server: NewServer(images...), dieAfter: 1})
	c.add(t, "others", &worker{Server: NewServer(others...)})
	c.add(t, "none", mppb.UnimplementedImagesServer{})
	config := c.config(&Cache{Dir: t.TempDir()})
	var last, total int64
	config.Progress = func(done, all int64) { last, total = done, all }
	folder, release, err := Fetch(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	fetched(t, folder, images)
	if want := images[0].Size() + images[1].Size(); last != want || total != want {
		t.Errorf("the last progress was %d of %d bytes, want %d", last, total, want)
	}
	if err := config.Cache.Remove(filepath.Base(folder)); err == nil {
		t.Error("images in use were removed")
	}
	release()

	again, release, err := Fetch(t.Context(), cluster{"damages": c["damages"]}.config(config.Cache)) // nothing is missing
	if err != nil || again != folder {
		t.Fatalf("the second time images are in %s, not %s: %v", again, folder, err)
	}
	release()
}

// What has arrived stays, but for what changed meanwhile.
func TestAFetchGoesOnWhereItStopped(t *testing.T) {
	t.Parallel()
	images := paint(t, 3)
	c := cluster{}
	c.add(t, "dies", &worker{Server: NewServer(images...), dieAfter: 2})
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
		t.Fatalf("a fetch that was stopped says %v", err)
	}
	parts, err := filepath.Glob(filepath.Join(cache.Dir, "*", "train.pack.part"))
	if err != nil || len(parts) != 1 {
		t.Fatalf("what has arrived is %v, %v", parts, err)
	}
	f, err := os.OpenFile(parts[0], os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt([]byte("damage"), 100); err != nil { // in the first piece
		t.Fatal(err)
	}
	f.Close()
	rest := &worker{Server: NewServer(images...)}
	c = cluster{}
	c.add(t, "sends the rest", rest)
	folder, release, err := Fetch(t.Context(), c.config(cache))
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	fetched(t, folder, images)
	if n := rest.sent.Load(); n != 3 { // of train the damaged and the missing one, and val's
		t.Errorf("%d pieces were sent again, want 3", n)
	}
}

func TestACacheKeepsItsLimit(t *testing.T) {
	t.Parallel()
	first, second := paint(t, 4), paint(t, 5)
	size := first[0].Size() + first[1].Size()
	fetch := func(images []*pack.Pack, cache *Cache) (string, func(), error) {
		c := cluster{}
		c.add(t, "one", NewServer(images...))
		return Fetch(t.Context(), c.config(cache))
	}
	cache := &Cache{Dir: t.TempDir(), Limit: size * 3 / 2}
	old, release, err := fetch(first, cache)
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := fetch(second, cache); !errors.Is(err, ErrTooLarge) || !strings.Contains(err.Error(), "in use") {
		t.Errorf("beside images in use, as large ones give %v", err)
	}
	release()
	_, release, err = fetch(second, cache)
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	if _, err := os.Stat(old); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the older images are still there: %v", err)
	}
	if _, _, err := fetch(first, &Cache{Dir: t.TempDir(), Limit: size / 2}); !errors.Is(err, ErrTooLarge) || !strings.Contains(err.Error(), "--cache-size") {
		t.Errorf("images above the limit give %v", err)
	}
	if all, err := cache.List(); err != nil || len(all) != 1 || !all[0].InUse || all[0].Bytes < size {
		t.Errorf("the cache has %+v, %v", all, err)
	}
}
