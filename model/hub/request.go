package hub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"mp/internal/ctxtime"
	"mp/internal/plain"
)

// The limits of huggingface_hub, except for maxRetryAfter, which it lacks.
const (
	maxRetries    = 5
	maxBackoff    = 8 * time.Second
	maxRetryAfter = 10 * time.Minute
	maxRedirects  = 20
)

// errUnreachable marks network and server failures, which are retried.
var errUnreachable = errors.New("cannot reach the model hub")

// responseError is a response with an error status. It wraps errUnreachable or ErrModel.
type responseError struct {
	error
	status     int
	code       string        // X-Error-Code, which only the hub itself sends
	commit     string        // X-Repo-Commit
	retryAfter time.Duration // 0 if the server named no time
}

func (e *responseError) Unwrap() error { return e.error }

// metadata describes a file of a repository.
type metadata struct {
	commit, etag string
	size         int64 // -1 if unknown
}

// fetchMetadata sends one HEAD request for a file.
func (r *repo) fetchMetadata(ctx context.Context, address string, timeout time.Duration) (metadata, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	response, err := r.request(ctx, http.MethodHead, address, 0)
	if err != nil {
		return metadata{}, err
	}
	response.Body.Close()
	m := parseMetadata(response)
	if !m.isValid() {
		return m, fmt.Errorf("%w: %s returned no commit or checksum: check that HF_ENDPOINT is a Hugging Face hub or mirror",
			ErrModel, response.Request.URL.Host)
	}
	return m, nil
}

func parseMetadata(response *http.Response) metadata {
	header := response.Header
	m := metadata{
		commit: header.Get("X-Repo-Commit"),
		etag:   strings.Trim(strings.TrimPrefix(cmp.Or(header.Get("X-Linked-Etag"), header.Get("Etag")), "W/"), `"`),
		size:   -1,
	}
	if size, err := strconv.ParseInt(header.Get("X-Linked-Size"), 10, 64); err == nil {
		m.size = size
	} else if response.StatusCode == http.StatusOK {
		m.size = response.ContentLength
	}
	return m
}

var etagPattern = regexp.MustCompile(`^\w[\w.-]{0,127}$`)

// isValid reports whether commit and ETag are present and safe as file names.
func (m metadata) isValid() bool { return isHex(m.commit, 40) && etagPattern.MatchString(m.etag) }

// request is send with the user's token. The hub rejects an expired one even for a public model, so it then tries without.
func (r *repo) request(ctx context.Context, method, address string, offset int64) (*http.Response, error) {
	isUnauthorized := func(err error) bool {
		refused, ok := errors.AsType[*responseError](err)
		return ok && refused.status == http.StatusUnauthorized
	}
	response, err := r.send(ctx, fileRequest{method, address, offset, r.Token})
	if r.Token == "" || !isUnauthorized(err) {
		return response, err
	}
	if response, anonymousErr := r.send(ctx, fileRequest{method, address, offset, ""}); !isUnauthorized(anonymousErr) {
		return response, anonymousErr
	}
	return nil, fmt.Errorf("%w; if your login has expired, run `hf auth login`", err)
}

// fileRequest asks for the bytes of a file from offset on.
type fileRequest struct {
	method, address string
	offset          int64
	token           string
}

// send follows redirects, and sends the token only to the hub. A HEAD request stops at a redirect whose headers describe the file.
func (r *repo) send(ctx context.Context, f fileRequest) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, f.method, f.address, nil)
	if err != nil || request.URL.Host == "" {
		return nil, fmt.Errorf("%w: HF_ENDPOINT must be a URL such as %s", ErrModel, publicEndpoint)
	}

	authorize := func(next *http.Request) {
		next.Header.Del("Authorization")
		if f.token != "" && isHubOrigin(next.URL, request.URL) {
			next.Header.Set("Authorization", "Bearer "+f.token)
		}
	}
	authorize(request)
	request.Header.Set("Accept-Encoding", "identity")
	if f.offset > 0 {
		request.Header.Set("Range", fmt.Sprintf("bytes=%d-", f.offset))
	}

	client := http.Client{CheckRedirect: func(next *http.Request, via []*http.Request) error {
		authorize(next)
		if len(via) > maxRedirects {
			return http.ErrUseLastResponse
		}
		leavesHubWithMetadata := !isHubOrigin(next.URL, request.URL) && parseMetadata(next.Response).isValid()
		describesFile := next.Response.Header.Get("X-Linked-Etag") != "" || leavesHubWithMetadata
		if f.method == http.MethodHead && describesFile {
			return http.ErrUseLastResponse
		}
		return nil
	}}

	response, err := client.Do(request)
	if err != nil {
		return nil, fmt.Errorf("%w at %s: %w", errUnreachable, request.URL.Host, errors.Unwrap(err))
	}
	if response.StatusCode < http.StatusBadRequest || response.StatusCode == http.StatusRequestedRangeNotSatisfiable {
		return response, nil
	}
	response.Body.Close()
	return nil, r.newResponseError(response)
}

// isHubOrigin reports whether target is the configured endpoint or the public hub, to which mirrors redirect.
func isHubOrigin(target, endpoint *url.URL) bool {
	origins := []string{endpoint.Scheme + "://" + endpoint.Host, publicEndpoint, "https://hf.co"}
	return slices.Contains(origins, target.Scheme+"://"+target.Host)
}

func (r *repo) newResponseError(response *http.Response) *responseError {
	e := &responseError{
		status:     response.StatusCode,
		code:       response.Header.Get("X-Error-Code"),
		commit:     response.Header.Get("X-Repo-Commit"),
		retryAfter: parseRetryAfter(response),
	}
	host := response.Request.URL.Host
	reason := response.Status
	if message := response.Header.Get("X-Error-Message"); message != "" {
		reason += fmt.Sprintf(" (%.500s)", plain.Escape(message))
	}
	isTransient := e.status >= http.StatusInternalServerError || e.status == http.StatusTooManyRequests || e.status == http.StatusRequestTimeout
	switch {
	case isTransient:
		e.error = fmt.Errorf("%w at %s: %s", errUnreachable, host, reason)
	case e.code == "RevisionNotFound":
		e.error = fmt.Errorf("%w: the repository has no revision %s", ErrModel, r.revision)
	case e.code == "GatedRepo":
		e.error = fmt.Errorf("%w: %s returned %s: accept the model's conditions on its page, and set HF_TOKEN to a token of that account",
			ErrModel, host, reason)
	default:
		e.error = fmt.Errorf("%w: %s returned %s: check the name; for a private or gated model, set HF_TOKEN to a token with access to it",
			ErrModel, host, reason)
	}
	return e
}

// exhaustedRateLimit matches the hub's RateLimit header when no request remains, and captures the seconds until it resets.
var exhaustedRateLimit = regexp.MustCompile(`;\s*r\s*=\s*0\s*;\s*t\s*=\s*(\d+)`)

// parseRetryAfter returns the wait that a server requests, plus a second because servers round down.
func parseRetryAfter(response *http.Response) time.Duration {
	text := response.Header.Get("Retry-After")
	match := exhaustedRateLimit.FindStringSubmatch(response.Header.Get("RateLimit"))
	if match != nil && response.StatusCode == http.StatusTooManyRequests {
		text = match[1]
	}
	if wait := parseSeconds(text); wait > 0 {
		return wait + time.Second
	}
	return 0
}

// waitToRetry blocks until a request that failed with cause may be repeated. It returns an error
// if the request must not be repeated: cause is permanent, or it has been retried too often.
func (r *repo) waitToRetry(ctx context.Context, cause error, retries int) error {
	if ctx.Err() != nil || !errors.Is(cause, errUnreachable) || retries >= maxRetries {
		return cmp.Or(ctx.Err(), cause)
	}
	wait := min(time.Second<<retries, maxBackoff)
	if response, ok := errors.AsType[*responseError](cause); ok {
		wait = cmp.Or(response.retryAfter, wait)
	}
	if wait > maxRetryAfter {
		return fmt.Errorf("%w; try again in %v", cause, wait)
	}
	r.Note(fmt.Sprintf("%v; retrying in %v (%d of %d)", cause, wait, retries+1, maxRetries))
	if r.onWait != nil {
		r.onWait(wait)
		return nil
	}
	return ctxtime.Sleep(ctx, wait)
}
