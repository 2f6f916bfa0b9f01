package web

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"
)

// Visitor is an authenticated user of the page.
type Visitor struct {
	Name    string    // display name
	Control bool      // may pause, resume, drain and cancel jobs
	Until   time.Time // when the token or session expires; zero: never
	// Revalidate, if not nil, is called on each request of a session. It returns an error if the token is
	// no longer valid.
	Revalidate func() error
}

// isValid reports whether the visitor's login has neither expired nor been revoked.
func (v Visitor) isValid() bool {
	expired := !v.Until.IsZero() && !time.Now().Before(v.Until)
	return !expired && (v.Revalidate == nil || v.Revalidate() == nil)
}

// sessionStore verifies tokens with Config.Visitor and stores login sessions.
type sessionStore struct {
	visitorForToken func(token string) (Visitor, error)
	limiter         LoginLimiter
	cookieName      string // unique per server, because browsers share cookies between the ports of a host

	mu       sync.Mutex
	sessions map[[sha256.Size]byte]Visitor // by the hash of the cookie
}

// LoginLimiter limits failed login attempts per address. HasCapacity reports whether an attempt is
// allowed, and Allow records a failure.
type LoginLimiter interface {
	HasCapacity(address string) bool
	Allow(address string) bool
}

// Session limits.
const (
	maxSessionAge = 7 * 24 * time.Hour
	maxSessions   = 10_000
)

func newSessionStore(c Config) *sessionStore {
	l := &sessionStore{
		visitorForToken: c.Visitor, limiter: c.LoginLimiter, cookieName: "mp-" + rand.Text()[:8],
		sessions: map[[sha256.Size]byte]Visitor{},
	}
	if l.visitorForToken == nil {
		l.visitorForToken = func(string) (Visitor, error) { return Visitor{}, errors.New("this page does not use tokens") }
	}
	return l
}

// verifyToken returns the visitor that a token identifies, subject to the rate limit.
func (l *sessionStore) verifyToken(r *http.Request, token string) (Visitor, error) {
	from := requestSource(r)
	if l.limiter != nil && !l.limiter.HasCapacity(from) {
		return Visitor{}, &httpError{http.StatusTooManyRequests, "too many invalid tokens from your address; retry in a few seconds"}
	}
	v, err := l.visitorForToken(token)
	if err != nil {
		if l.limiter != nil {
			l.limiter.Allow(from)
		}
		return Visitor{}, &httpError{http.StatusUnauthorized, err.Error()}
	}
	return v, nil
}

// lookup returns the visitor of the request's session, if that is still valid. It deletes an expired or revoked
// session.
func (l *sessionStore) lookup(r *http.Request) (Visitor, bool) {
	c, err := r.Cookie(l.cookieName)
	if err != nil {
		return Visitor{}, false
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	key := sha256.Sum256([]byte(c.Value))
	v, ok := l.sessions[key]
	if !ok || !v.isValid() {
		delete(l.sessions, key)
		return Visitor{}, false
	}
	return v, true
}

// startSession creates a session for v and sets its cookie.
func (l *sessionStore) startSession(w http.ResponseWriter, r *http.Request, v Visitor) {
	end := time.Now().Add(maxSessionAge)
	if v.Until.IsZero() || v.Until.After(end) {
		v.Until = end
	}

	id := rand.Text()
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.sessions) >= maxSessions {
		l.evict()
	}
	l.sessions[sha256.Sum256([]byte(id))] = v

	http.SetCookie(w, &http.Cookie{
		Name: l.cookieName, Value: id, Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode, Secure: r.TLS != nil,
		MaxAge: int(time.Until(v.Until).Seconds()),
	})
}

// evict removes expired sessions or, if there are none, the one that expires first. l.mu must be
// held.
func (l *sessionStore) evict() {
	var first [sha256.Size]byte
	for key, v := range l.sessions {
		if !time.Now().Before(v.Until) {
			delete(l.sessions, key)
		} else if f, ok := l.sessions[first]; !ok || v.Until.Before(f.Until) {
			first = key
		}
	}
	if len(l.sessions) >= maxSessions {
		delete(l.sessions, first)
	}
}

// endSession removes the request's session and clears its cookie.
func (l *sessionStore) endSession(w http.ResponseWriter, r *http.Request) {
	if c, err := r.Cookie(l.cookieName); err == nil {
		l.mu.Lock()
		delete(l.sessions, sha256.Sum256([]byte(c.Value)))
		l.mu.Unlock()
	}
	http.SetCookie(w, &http.Cookie{Name: l.cookieName, Path: "/", HttpOnly: true,
		SameSite: http.SameSiteStrictMode, Secure: r.TLS != nil, MaxAge: -1})
}

// serveLogin exchanges a token for a session.
func (s *Server) serveLogin(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, 1<<12)
	v, err := s.login.verifyToken(r, r.PostFormValue("token"))
	if err != nil {
		if known, ok := errors.AsType[*httpError](err); ok && known.status == http.StatusUnauthorized {
			err = &httpError{http.StatusForbidden, known.text}
		}
		s.denyAccess(w, r, err)
		return
	}
	s.login.startSession(w, r, v)
	writeJSON(w, struct{}{})
}

// serveLoginLink starts a session if the token in the URL is valid. In either case, it redirects to the same URL
// without the token.
func (s *Server) serveLoginLink(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	v, err := s.login.verifyToken(r, query.Get("token"))
	if err == nil {
		s.login.startSession(w, r, v)
	} else {
		s.log.Warn("rejected a login link", "remote", requestSource(r), "reason", err)
	}

	query.Del("token")
	// Redirect to a relative URL, because a proxy may add a path prefix.
	target := url.URL{Path: r.URL.Path[strings.LastIndexByte(r.URL.Path, '/')+1:], RawQuery: query.Encode()}
	address := target.String()
	if target.Path == "" {
		address = "./" + address
	}

	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Location", address) // http.Redirect would make it absolute
	w.WriteHeader(http.StatusSeeOther)
}

// serveLogout ends the session.
func (s *Server) serveLogout(w http.ResponseWriter, r *http.Request) {
	s.login.endSession(w, r)
	writeJSON(w, struct{}{})
}

// meResponse is the response of /api/me.
type meResponse struct {
	Name    string `json:"name"`
	Control bool   `json:"control"`
	Session bool   `json:"session"` // the visitor can log out
}

// serveMe responds with the visitor's name and permissions.
func (s *Server) serveMe(w http.ResponseWriter, r *http.Request) {
	v := visitorOf(r)
	_, session := s.login.lookup(r)
	writeJSON(w, meResponse{v.Name, v.Control, session})
}
