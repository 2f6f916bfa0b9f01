package web

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"
)

// sendRequest returns the response with its body closed. It does not follow redirects.
func sendRequest(t *testing.T, method, address string, form url.Values, cookies ...*http.Cookie) *http.Response {
	t.Helper()
	r, err := http.NewRequest(method, address, strings.NewReader(form.Encode()))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	for _, c := range cookies {
		r.AddCookie(c)
	}
	resp, err := http.DefaultTransport.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	return resp
}

func logIn(t *testing.T, h *httptest.Server, token string) *http.Response {
	t.Helper()
	return sendRequest(t, http.MethodPost, h.URL+"/api/login", url.Values{"token": {token}})
}

func TestLogin(t *testing.T) {
	s, h := serveRemote(t, Config{Runs: t.TempDir()})
	status := func(c *http.Cookie) int { return sendRequest(t, http.MethodGet, h.URL+"/api/runs", nil, c).StatusCode }
	r := logIn(t, h, "open sesame")
	if r.StatusCode != http.StatusOK || len(r.Cookies()) != 1 {
		t.Fatalf("right token: got %d, %v", r.StatusCode, r.Cookies())
	}
	c := r.Cookies()[0]
	if !c.HttpOnly || c.SameSite != http.SameSiteStrictMode || strings.Contains(c.Value, "sesame") {
		t.Errorf("cookie: got %+v", c)
	}
	other := logIn(t, h, "open sesame").Cookies()[0]
	if other.Value == c.Value {
		t.Error("two sessions have the same ID")
	}
	if got := status(c); got != http.StatusOK {
		t.Errorf("with the cookie: got %d", got)
	}
	if r := logIn(t, h, "open"); r.StatusCode != http.StatusForbidden || len(r.Cookies()) != 0 {
		t.Errorf("wrong token: got %d, %v", r.StatusCode, r.Cookies())
	}
	sendRequest(t, http.MethodPost, h.URL+"/api/logout", nil, c)
	if got := status(c); got != http.StatusUnauthorized {
		t.Errorf("after logging out: got %d, want 401", got)
	}
	if got := status(other); got != http.StatusOK {
		t.Errorf("another session after that: got %d", got)
	}
	s.login.mu.Lock()
	for key, v := range s.login.sessions {
		v.Until = time.Now()
		s.login.sessions[key] = v
	}
	s.login.mu.Unlock()
	if got := status(other); got != http.StatusUnauthorized {
		t.Errorf("after expiry: got %d, want 401", got)
	}
}

func TestSessionEndsWhenTokenIsRevoked(t *testing.T) {
	revoked := false
	s, h := serveRemote(t, Config{Runs: t.TempDir()})
	s.login.visitorForToken = func(string) (Visitor, error) {
		return Visitor{Name: "ali", Revalidate: func() error {
			if revoked {
				return http.ErrNoCookie
			}
			return nil
		}}, nil
	}
	c := logIn(t, h, "any").Cookies()[0]
	if got := sendRequest(t, http.MethodGet, h.URL+"/api/runs", nil, c).StatusCode; got != http.StatusOK {
		t.Errorf("got %d", got)
	}
	revoked = true
	if got := sendRequest(t, http.MethodGet, h.URL+"/api/runs", nil, c).StatusCode; got != http.StatusUnauthorized {
		t.Errorf("revoked: got %d, want 401", got)
	}
}

// The token in the URL that mp prints must not remain in the browser's history.
func TestLoginLink(t *testing.T) {
	_, h := serveRemote(t, Config{Runs: t.TempDir()})
	r := sendRequest(t, http.MethodGet, h.URL+"/runs/a?token=open+sesame&x=1", nil)
	if got := r.Header.Get("Location"); r.StatusCode != http.StatusSeeOther || got != "a?x=1" || len(r.Cookies()) != 1 {
		t.Errorf("got %d to %q with %v, want a session and the address without the token", r.StatusCode, got, r.Cookies())
	}
	if r := sendRequest(t, http.MethodGet, h.URL+"/?token=wrong", nil); r.StatusCode != http.StatusSeeOther ||
		r.Header.Get("Location") != "./" || len(r.Cookies()) != 0 {
		t.Errorf("a wrong one: got %d to %q with %v", r.StatusCode, r.Header.Get("Location"), r.Cookies())
	}
	if r := sendRequest(t, http.MethodGet, h.URL+"//evil.example/?token=open+sesame", nil); r.Header.Get("Location") != "./" {
		t.Errorf("redirects to another host: %q", r.Header.Get("Location"))
	}
}

// fakeLimiter allows a fixed number of failed attempts.
type fakeLimiter struct{ left int }

func (g *fakeLimiter) HasCapacity(string) bool { return g.left > 0 }
func (g *fakeLimiter) Allow(string) bool       { g.left--; return true }

// All login methods share one limit, and valid tokens do not count against it.
func TestFailedLoginsAreLimited(t *testing.T) {
	_, h := serveRemote(t, Config{Runs: t.TempDir(), LoginLimiter: &fakeLimiter{2}})
	bearer := func(token string) int {
		r, err := http.NewRequest(http.MethodGet, h.URL+"/api/runs", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Authorization", "Bearer "+token)
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return resp.StatusCode
	}
	for range 5 {
		if got := bearer("open sesame"); got != http.StatusOK {
			t.Fatalf("a right one: got %d", got)
		}
	}
	if got := bearer("a"); got != http.StatusUnauthorized {
		t.Errorf("the first guess: got %d", got)
	}
	if r := logIn(t, h, "b"); r.StatusCode != http.StatusForbidden {
		t.Errorf("the second, another way: got %d", r.StatusCode)
	}
	if got := bearer("c"); got != http.StatusTooManyRequests {
		t.Errorf("the third: got %d, want 429", got)
	}
	if r := logIn(t, h, "open sesame"); r.StatusCode != http.StatusTooManyRequests {
		t.Errorf("a right one in between: got %d, want 429", r.StatusCode)
	}
}
