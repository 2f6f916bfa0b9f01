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

// Visitor is who uses the page.
type Visitor struct {
	Name    string // for people
	Control bool   // may pause, resume, drain and cancel jobs, and not only look
	Until   time.Time
	// Good is asked at every request of a session whether its token still counts. Nil: it does.
	Good func() error
}

// login is who may use the page: it knows tokens by asking Config.Visitor, and keeps sessions.
type login struct {
	visitor func(token string) (Visitor, error)
	guesses Guesses
	name    string // of the cookie: pages at other ports of this machine share their cookies with this one

	mu       sync.Mutex
	sessions map[[sha256.Size]byte]Visitor // by the hash of the cookie
}

// Guesses bounds how often an address may be wrong.
type Guesses interface {
	Left(address string) bool
	Take(address string) bool
}

// Bounds of sessions.
const (
	longestSession = 7 * 24 * time.Hour
	mostSessions   = 10_000
)

func newLogin(c Config) *login {
	l := &login{visitor: c.Visitor, guesses: c.Guesses, name: "mp-" + rand.Text()[:8], sessions: map[[sha256.Size]byte]Visitor{}}
	if l.visitor == nil {
		l.visitor = func(string) (Visitor, error) { return Visitor{}, errors.New("this page does not use tokens") }
	}
	return l
}

// check says who shows a token.
func (l *login) check(r *http.Request, token string) (Visitor, error) {
	from := source(r)
	if l.guesses != nil && !l.guesses.Left(from) {
		return Visitor{}, &refusal{http.StatusTooManyRequests, "too many invalid tokens from your address; retry in a few seconds"}
	}
	v, err := l.visitor(token)
	if err != nil {
		if l.guesses != nil {
			l.guesses.Take(from)
		}
		return Visitor{}, &refusal{http.StatusUnauthorized, err.Error()}
	}
	return v, nil
}

// session is who sent a request, by its cookie.
func (l *login) session(r *http.Request) (Visitor, bool) {
	c, err := r.Cookie(l.name)
	if err != nil {
		return Visitor{}, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	key := sha256.Sum256([]byte(c.Value))
	v, ok := l.sessions[key]
	if ok && (!time.Now().Before(v.Until) || v.Good != nil && v.Good() != nil) {
		delete(l.sessions, key)
		return Visitor{}, false
	}
	return v, ok
}

// begin gives a visitor a session.
func (l *login) begin(w http.ResponseWriter, r *http.Request, v Visitor) {
	end := time.Now().Add(longestSession)
	if v.Until.IsZero() || v.Until.After(end) {
		v.Until = end
	}
	word := rand.Text()
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.sessions) >= mostSessions {
		l.sweep()
	}
	l.sessions[sha256.Sum256([]byte(word))] = v
	http.SetCookie(w, &http.Cookie{Name: l.name, Value: word, Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode, Secure: r.TLS != nil,
		MaxAge: int(time.Until(v.Until).Seconds())})
}

// sweep forgets the sessions that are over and, if there are none, the one that ends first. l.mu is held.
func (l *login) sweep() {
	var first [sha256.Size]byte
	for key, v := range l.sessions {
		if !time.Now().Before(v.Until) {
			delete(l.sessions, key)
		} else if f, ok := l.sessions[first]; !ok || v.Until.Before(f.Until) {
			first = key
		}
	}
	if len(l.sessions) >= mostSessions {
		delete(l.sessions, first)
	}
}

// end ends the session of a request.
func (l *login) end(w http.ResponseWriter, r *http.Request) {
	if c, err := r.Cookie(l.name); err == nil {
		l.mu.Lock()
		delete(l.sessions, sha256.Sum256([]byte(c.Value)))
		l.mu.Unlock()
	}
	http.SetCookie(w, &http.Cookie{Name: l.name, Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode, Secure: r.TLS != nil, MaxAge: -1})
}

// serveLogin gives who knows a token a session.
func (s *Server) serveLogin(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, 1<<12)
	v, err := s.login.check(r, r.PostFormValue("token"))
	if err != nil {
		if known, ok := errors.AsType[*refusal](err); ok && known.status == http.StatusUnauthorized {
			err = &refusal{http.StatusForbidden, known.text}
		}
		s.refuse(w, r, err)
		return
	}
	s.login.begin(w, r, v)
	reply(w, struct{}{})
}

// serveLink begins a session for who opens an address with a token in it, and leads to the same address without.
func (s *Server) serveLink(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	v, err := s.login.check(r, query.Get("token"))
	if err == nil {
		s.login.begin(w, r, v)
	} else {
		s.log.Warn("rejected a login link", "remote", source(r), "reason", err)
	}
	query.Del("token")
	there := url.URL{Path: r.URL.Path[strings.LastIndexByte(r.URL.Path, '/')+1:], RawQuery: query.Encode()} // in the same folder, whatever a proxy calls that
	address := there.String()
	if there.Path == "" {
		address = "./" + address
	}
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Location", address) // http.Redirect would make it absolute
	w.WriteHeader(http.StatusSeeOther)
}

// serveLogout ends the session.
func (s *Server) serveLogout(w http.ResponseWriter, r *http.Request) {
	s.login.end(w, r)
	reply(w, struct{}{})
}

// me is what the page knows of its visitor.
type me struct {
	Name    string `json:"name"`
	Control bool   `json:"control"`
	Session bool   `json:"session"` // which can be ended
}

func (s *Server) serveMe(w http.ResponseWriter, r *http.Request) {
	v := visitorOf(r)
	_, session := s.login.session(r)
	reply(w, me{v.Name, v.Control, session})
}
