package s3

import (
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"mp/run/checkpoint/storetest"
)

func TestListFolderListsOneLevel(t *testing.T) {
	backend := s3mem.New()
	if err := backend.CreateBucket("bucket"); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(storetest.DecodeChunked(t, gofakes3.New(backend).Server()))
	defer server.Close()
	for _, prefix := range []string{"", "some/where"} {
		s := newTestStore(t, Config{Endpoint: server.URL, Bucket: "bucket", Prefix: prefix})
		for _, key := range []string{"top", "a/first", "a/second", "a/b/below", "ab/beside"} {
			if err := s.Put(t.Context(), key, strings.NewReader(key), int64(len(key))); err != nil {
				t.Fatal(err)
			}
		}
		folders, objects, err := s.ListFolder(t.Context(), ".")
		wantObjects := len(objects) == 1 && objects["top"] != ""
		if err != nil || !slices.Equal(folders, []string{"a", "ab"}) || !wantObjects {
			t.Errorf("prefix %q has %v and %v, %v", prefix, folders, objects, err)
		}
		folders, objects, err = s.ListFolder(t.Context(), "a")
		wantObjects = len(objects) == 2 && objects["first"] != objects["second"]
		if err != nil || !slices.Equal(folders, []string{"b"}) || !wantObjects {
			t.Errorf("a of prefix %q has %v and %v, %v", prefix, folders, objects, err)
		}
	}
}
