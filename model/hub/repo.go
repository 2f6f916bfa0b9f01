package hub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"mp/internal/fspath"
	"mp/internal/glob"
	"mp/internal/rundir"
)

// retryHeadTimeout is the least wait for metadata when the cache cannot stand in for the hub.
const retryHeadTimeout = time.Minute

// repo is one revision of a repository, with its directory in the cache.
type repo struct {
	Client
	name, revision string
	dir            string
	commit         string // empty until a file or the cache resolves the revision
	isOwn          bool   // the cache is mp's own

	failure     error    // the last request that failed without ending the download
	unconfirmed []string // files that were treated as absent although the hub did not confirm it
}

// namePattern matches OWNER/NAME[@REVISION], with or without timm's prefix.
var namePattern = regexp.MustCompile(`^(?:hf[-_]hub:)?(\w[\w.-]*/\w[\w.-]*)(?:@(\w[\w./-]*))?$`)

func isHex(text string, digits int) bool {
	return len(text) == digits && strings.Trim(text, "0123456789abcdef") == ""
}

// IsModel reports whether an argument that may also be a run or a checkpoint names a model's folder
// or a repository. An existing path wins, as in Client.Get. A missing weights file, or a missing
// run among other runs, is a mistyped path.
func IsModel(text string) bool {
	if fspath.Exists(text) {
		return fspath.Exists(filepath.Join(text, ConfigFile))
	}
	isWeightsFile := slices.Contains([]string{".safetensors", ".pth", ".pt", ".tar", ".bin", ".ckpt"}, filepath.Ext(text))
	runs, _ := glob.In(filepath.Dir(text), "*/"+rundir.JobFile)
	return isRepoName(text) && !isWeightsFile && len(runs) == 0
}

// isRepoName reports whether name has the form OWNER/NAME[@REVISION].
func isRepoName(name string) bool {
	match := namePattern.FindStringSubmatch(name)
	// "--" separates owner and name in the cache.
	return match != nil && !strings.Contains(name, "..") && !strings.Contains(match[1], "--")
}

func (c Client) parseRepo(name string) (*repo, error) {
	if !isRepoName(name) {
		return nil, fmt.Errorf("%w: no such folder, and not a Hugging Face name of the form OWNER/NAME or OWNER/NAME@REVISION", ErrModel)
	}
	match := namePattern.FindStringSubmatch(name)
	r := &repo{
		Client:   c,
		name:     match[1],
		revision: cmp.Or(match[2], "main"),
		dir:      filepath.Join(c.Cache, "models--"+strings.ReplaceAll(match[1], "/", "--")),
	}
	if isHex(r.revision, 40) {
		r.commit = r.revision
	}
	return r, nil
}

func (r *repo) fileURL(revision, name string) string {
	return fmt.Sprintf("%s/%s/resolve/%s/%s",
		strings.TrimRight(r.Endpoint, "/"), r.name, url.PathEscape(revision), (&url.URL{Path: name}).EscapedPath())
}

// fetchFile returns the path of a file in the cache, downloading it if necessary. The error matches
// fs.ErrNotExist if the file is treated as absent, and errDamaged if r.withOwnCache must take over. The first call pins r to a commit.
func (r *repo) fetchFile(ctx context.Context, name string) (string, error) {
	if !filepath.IsLocal(name) {
		return "", fmt.Errorf("%w: it names the file %q, which is outside its repository", ErrModel, name)
	}

	if r.Offline {
		r.commit = r.cachedCommit()
	}
	if r.commit != "" {
		path := r.snapshotPath(r.commit, name)
		if isCached, err := r.checkCached(path); isCached || err != nil {
			return path, err
		}
	}
	// While the hub responds it is asked again, in case a marker was written by mistake.
	isHubUnavailable := r.Offline || r.failure != nil
	if isHubUnavailable && r.commit != "" && fspath.Exists(r.markerPath(r.commit, name)) {
		return "", fs.ErrNotExist
	}
	if r.Offline {
		return "", r.assumeAbsent(name)
	}

	timeout := cmp.Or(r.HeadTimeout, defaultHeadTimeout)
	for retries := 0; ; retries++ {
		file, err := r.fetchMetadata(ctx, r.fileURL(cmp.Or(r.commit, r.revision), name), timeout)
		if err == nil {
			return r.store(ctx, name, file)
		}
		response, _ := errors.AsType[*responseError](err)
		switch {
		case ctx.Err() != nil:
			return "", ctx.Err()
		case response != nil && response.code == "EntryNotFound":
			r.markAbsent(cmp.Or(r.commit, response.commit), name)
			return "", fs.ErrNotExist
		case response != nil && response.code == "RevisionNotFound":
			return "", err
		case r.isKnownToCache(name):
			r.Note(fmt.Sprintf("using the cached copy of %s: %v", r.name, err))
			r.commit = r.cachedCommit()
			r.failure = err
			return r.fetchFile(ctx, name)
		case response != nil && response.status == http.StatusNotFound && response.code == "":
			// A mirror that lacks the file, or a proxy that lacks the hub.
			r.failure = err
			return "", r.assumeAbsent(name)
		}
		if err := r.waitToRetry(ctx, err, retries); err != nil {
			return "", r.continueOffline(name, err)
		}
		timeout = max(timeout, retryHeadTimeout)
	}
}

// isKnownToCache reports whether the cache has a file, or the marker of its absence.
func (r *repo) isKnownToCache(name string) bool {
	commit := r.cachedCommit()
	if commit == "" {
		return false
	}
	isCached, err := r.checkCached(r.snapshotPath(commit, name))
	return isCached || errors.Is(err, errDamaged) || fspath.Exists(r.markerPath(commit, name))
}

// continueOffline treats a file as absent if the cache already stands in for the hub, because the
// file may be an optional one. Otherwise it returns cause.
func (r *repo) continueOffline(name string, cause error) error {
	if r.failure == nil || r.commit == "" || errors.Is(cause, context.Canceled) {
		return cause
	}
	r.Offline = true
	r.failure = cause
	return r.assumeAbsent(name)
}

// assumeAbsent treats a file as absent for this command only.
func (r *repo) assumeAbsent(name string) error {
	r.unconfirmed = append(r.unconfirmed, name)
	return fs.ErrNotExist
}

// markAbsent records the hub's answer that a commit has no such file.
func (r *repo) markAbsent(commit, name string) {
	if !isHex(commit, 40) {
		return
	}
	if marker := r.markerPath(commit, name); !fspath.Exists(marker) {
		_ = writeFile(marker, "") // best effort: it only serves offline use
	}
	r.pin(commit)
}

// store makes sure that the cache has a file, and returns its path.
func (r *repo) store(ctx context.Context, name string, file metadata) (string, error) {
	file.commit = cmp.Or(r.commit, file.commit)
	path := r.snapshotPath(file.commit, name)
	isCached, err := r.checkCached(path)
	if !isCached && err == nil {
		err = r.download(ctx, name, file)
	}
	if errors.Is(err, errDamaged) {
		r.pin(file.commit)
		return "", err
	}
	if err != nil {
		return "", fmt.Errorf("download %s: %w", name, err)
	}
	// Only now, so that a failed download leaves the previous commit usable offline.
	r.pin(file.commit)
	return path, nil
}
