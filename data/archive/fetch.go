package archive

import (
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"mp/data"
	"mp/internal/atomicfile"
	"mp/internal/transfer"
)

// ListsURL is where the challenge's development kit has the lists of MiniPlaces.
const ListsURL = "https://raw.githubusercontent.com/CSAILVision/miniplaces/43f337898589dc70f4cf024587ead2aa1cff4e73/data"

// ArchiveURLs are where the images of MiniPlaces are published, as one archive: encrypted first, then at the address that the
// challenge names. MIT publishes no checksum of it.
func ArchiveURLs() []string {
	return []string{
		"https://6.869.csail.mit.edu/fa17/miniplaces/data.tar.gz",
		"http://miniplaces.csail.mit.edu/data/data.tar.gz",
		"http://6.869.csail.mit.edu/fa17/miniplaces/data.tar.gz",
	}
}

// FetchConfig says what Fetch downloads.
type FetchConfig struct {
	URLs     []string                // of the same file; each is asked only if those before it have nothing
	Archive  bool                    // the file must be a tar archive, gzipped or not: some servers answer with a page that says no
	Path     string                  // of the file; PATH.part holds what has arrived until it is complete
	SHA256   string                  // expected, in hexadecimal; empty means unknown
	MD5      string                  // likewise, for files that are published with no other checksum
	Client   *http.Client            // nil means one that follows the proxy settings of the environment
	Tries    int                     // attempts in a row without any data after which Fetch gives up; 0 means 5
	Wait     time.Duration           // before the second attempt, doubled each time; 0 means a second
	Silence  time.Duration           // how long a connection may stay without data; 0 means a minute
	Progress func(done, total int64) // bytes, those of earlier calls included; total is 0 when unknown; may be nil
}

// Fetched is what Fetch did.
type Fetched struct {
	Bytes   int64  `json:"bytes"`
	SHA256  string `json:"sha256"`
	Resumed int64  `json:"resumed"` // bytes that an earlier call had left
	There   bool   `json:"there"`   // the file was complete before
	URL     string `json:"url"`     // where it came from; empty if it was there
	Plain   bool   `json:"plain"`   // it came without encryption and was compared with no checksum
}

// Fetch downloads a file over HTTP. It goes on where an earlier call stopped, or where the connection broke, as long as
// the server says by ETag, date and size that its file is still the same, and starts anew otherwise. The file appears
// under its name only when size and checksum are right. A wrong checksum and an answer such as 404 are ErrData; a lost
// connection is not, and leaves the .part for the next call.
func Fetch(ctx context.Context, c FetchConfig) (Fetched, error) {
	if b, err := hex.DecodeString(c.SHA256); err != nil || len(b) != 0 && len(b) != sha256.Size {
		return Fetched{}, data.Errorf("fetch %s: %q is not a SHA-256 checksum: pass its 64 hexadecimal digits with --sha256", c.Path, c.SHA256)
	}
	if _, err := os.Stat(c.Path); err == nil {
		return c.there(ctx)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return Fetched{}, data.Errorf("fetch %s: %w", c.Path, err)
	}
	var failed error
	for urls := c.addresses(); len(urls) > 0; urls = urls[1:] {
		result, err := c.fetch(ctx, urls[0], len(urls) == 1)
		if err == nil {
			return result, nil
		}
		if failed == nil {
			failed = err
		} else {
			failed = fmt.Errorf("%w; %w", failed, err)
		}
		if ctx.Err() != nil || errors.Is(err, errWriting) || exists(c.Path+".part") {
			break
		}
	}
	return Fetched{}, failed
}

// addresses are the URLs, beginning with the one from which an earlier call has left a part.
func (c FetchConfig) addresses() []string {
	var from origin
	note, err := os.ReadFile(c.Path + noteSuffix)
	if err != nil || json.Unmarshal(note, &from) != nil || !slices.Contains(c.URLs, from.URL) {
		return c.URLs
	}
	return append([]string{from.URL}, slices.DeleteFunc(slices.Clone(c.URLs), func(url string) bool { return url == from.URL })...)
}

// fetch downloads the file from one address; last says that no other is left to try.
func (c FetchConfig) fetch(ctx context.Context, url string, last bool) (Fetched, error) {
	part, err := transfer.Open(c.Path)
	if errors.Is(err, atomicfile.ErrPath) {
		return Fetched{}, data.Errorf("%w", err)
	}
	if err != nil {
		return Fetched{}, err
	}
	defer part.Close()
	d := &download{FetchConfig: c, url: url, last: last, part: part}
	if err := d.restore(); err != nil {
		return Fetched{}, err
	}
	result := Fetched{Resumed: part.Offset(), URL: url}
	if err := d.run(ctx); err != nil {
		if part.Offset() == 0 {
			d.forget()
		}
		return Fetched{}, fmt.Errorf("fetch %s: %w", url, err)
	}
	if result.SHA256, err = part.Sum(ctx); err != nil {
		return Fetched{}, fmt.Errorf("fetch %s: %w", url, err)
	}
	result.Bytes, result.Plain = part.Offset(), d.plain && c.SHA256 == "" && c.MD5 == ""
	if c.SHA256 != "" && !strings.EqualFold(c.SHA256, result.SHA256) {
		d.forget()
		return Fetched{}, data.Errorf("fetch %s: its %d bytes have SHA-256 %s, not %s; the download was discarded: try again, specify a mirror with --url, or correct --sha256", url, part.Offset(), result.SHA256, c.SHA256)
	}
	if err := c.checkMD5(part.File, "the download was discarded: try again, or specify a mirror with --url"); err != nil {
		d.forget()
		return Fetched{}, fmt.Errorf("fetch %s: %w", url, err)
	}
	if c.Archive && !isArchive(part.File) {
		d.forget()
		return Fetched{}, data.Errorf("fetch %s: the response is not an archive and was discarded%s", url, d.advice())
	}
	os.Remove(d.notePath())
	return result, part.Commit()
}

func (c FetchConfig) checkMD5(f *os.File, advice string) error {
	if c.MD5 == "" {
		return nil
	}
	h := md5.New()
	n, err := io.Copy(h, io.NewSectionReader(f, 0, math.MaxInt64))
	if sum := hex.EncodeToString(h.Sum(nil)); err == nil && sum != c.MD5 {
		return data.Errorf("its %d bytes have the MD5 checksum %s, not the published %s; %s", n, sum, c.MD5, advice)
	}
	return err
}

// isArchive looks at the beginning of a file.
func isArchive(f *os.File) bool {
	head := make([]byte, 512)
	n, _ := f.ReadAt(head, 0)
	return strings.HasPrefix(string(head[:n]), gzipMagic) || n == len(head) && string(head[257:262]) == "ustar"
}

// there answers for a file that is complete already.
func (c FetchConfig) there(ctx context.Context) (Fetched, error) {
	f, err := os.Open(c.Path)
	if err != nil {
		return Fetched{}, data.Errorf("fetch: %w", err)
	}
	defer f.Close()
	size, sum, err := transfer.Sum(ctx, f)
	if err != nil {
		return Fetched{}, fmt.Errorf("read %s: %w", c.Path, err)
	}
	if c.SHA256 != "" && !strings.EqualFold(c.SHA256, sum) {
		return Fetched{}, data.Errorf("fetch: %s already exists with SHA-256 %s, not %s; delete it to download it again", c.Path, sum, c.SHA256)
	}
	if err := c.checkMD5(f, "delete it to download it again"); err != nil {
		return Fetched{}, fmt.Errorf("fetch: %s already exists: %w", c.Path, err)
	}
	return Fetched{Bytes: size, SHA256: sum, There: true}, nil
}
