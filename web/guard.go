package web

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"mp/protocol/localuser"
)

// policy lets a page load what this server embeds and nothing else; no script or style stands inside a page.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; form-action 'self'; " +
	"base-uri 'none'; frame-ancestors 'none'"

// guard refuses what pages of other servers ask for, and says how browsers have to treat the rest.
func (s *Server) guard(next http.Handler) http.Handler {
	cross := http.NewCrossOriginProtection()
	for _, name := range s.cfg.Hosts { // a proxy may change the Host and leave the Origin, and browsers say nothing else where it speaks plain HTTP
		for _, scheme := range []string{"http://", "https://"} {
			if err := cross.AddTrustedOrigin(scheme + name); err != nil {
				s.log.Warn("invalid host name for the web page", "reason", err)
			}
		}
	}
	cross.SetDenyHandler(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fail(w, http.StatusForbidden, "cross-origin request rejected")
	}))
	return cross.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", policy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		if r.URL.Query().Has("token") {
			s.serveLink(w, r)
			return
		}
		next.ServeHTTP(w, r)
	}))
}

// admit serves a route to those who have the access that it asks for.
func (s *Server) admit(route Route, pages http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if route.Access > Open {
			v, err := s.identify(r)
			if err == nil && route.Access == Control && !v.Control {
				err = &refusal{http.StatusForbidden, v.Name + " has read-only access; use a client token to control jobs"}
			}
			if err != nil {
				s.refuse(w, r, err)
				return
			}
			r = r.WithContext(context.WithValue(r.Context(), visitorKey{}, v))
		}
		if route.serve == nil {
			pages.ServeHTTP(w, r)
			return
		}
		route.serve(s, w, r)
	})
}

type visitorKey struct{}

// visitorOf is who sends a request that admit has let through.
func visitorOf(r *http.Request) Visitor {
	v, _ := r.Context().Value(visitorKey{}).(Visitor)
	return v
}

// refusal is an error with the status of HTTP that says its kind.
type refusal struct {
	status int
	text   string
}

func (r *refusal) Error() string { return r.text }

// refuse answers who is not let in.
func (s *Server) refuse(w http.ResponseWriter, r *http.Request, err error) {
	status := http.StatusUnauthorized
	if known, ok := errors.AsType[*refusal](err); ok {
		status = known.status
	}
	if status != http.StatusUnauthorized { // who merely has not logged in yet is no news
		s.log.Warn("rejected a web request", "remote", source(r), "path", r.URL.Path, "reason", err)
	}
	fail(w, status, "%v", err)
}

// identify says who sends a request: by a token, by a session, or because the system knows that it is the user of this process.
func (s *Server) identify(r *http.Request) (Visitor, error) {
	if word, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer "); ok {
		return s.login.check(r, word)
	}
	if v, ok := s.login.session(r); ok {
		return v, nil
	}
	err := s.local(r)
	switch {
	case err != nil:
		why := err.Error()
		if other, ok := errors.AsType[*localuser.OtherError](err); ok {
			why = fmt.Sprintf("it belongs to user %s, and you are user %s", localuser.Own(), other.User)
		}
		return Visitor{}, fmt.Errorf("this page requires a token (%s): open the URL that mp printed, or enter a token from `mp token`", why)
	case !isThisMachine(r.Host) && !s.named(r.Host):
		// Otherwise a page of any site could give its own name this machine's address and read and steer runs.
		return Visitor{}, &refusal{http.StatusForbidden, r.Host + " is not an allowed host name: open the page as localhost or with a token; behind a proxy, " +
			"start mp with --http-host " + hostOf(r.Host)}
	}
	return Visitor{Name: "user " + localuser.Own().String(), Control: true}, nil
}

// viaProxy are the headers by which a proxy says that a request is somebody else's than the connection.
func viaProxy() []string { return []string{"Forwarded", "X-Forwarded-For", "X-Real-Ip", "Via"} }

// isLocalUser returns nil if a request comes from this process's user, or root, on this machine, and not through a proxy of theirs.
func isLocalUser(r *http.Request) error {
	for _, h := range viaProxy() {
		if r.Header.Get(h) != "" {
			return errors.New("the request came through a proxy")
		}
	}
	check, ok := r.Context().Value(connKey{}).(func() error)
	if !ok {
		return localuser.ErrUnknown
	}
	return check()
}

type connKey struct{}

// ConnContext is for the http.Server that serves the page: it keeps whose a connection is.
func ConnContext(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, sync.OnceValue(func() error { return localuser.Check(c) }))
}

// source is where a request comes from. Of this machine's users, each is a source of its own.
func source(r *http.Request) string {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		host = r.RemoteAddr
	}
	if check, ok := r.Context().Value(connKey{}).(func() error); ok {
		if other, ok := errors.AsType[*localuser.OtherError](check()); ok {
			return "user " + other.User.String()
		}
	}
	return host
}

// named says whether a Host header names the page by one of Config.Hosts.
func (s *Server) named(hostPort string) bool {
	return slices.ContainsFunc(s.cfg.Hosts, func(name string) bool { return strings.EqualFold(hostOf(name), hostOf(hostPort)) })
}

// hostOf is a Host header without its port.
func hostOf(hostPort string) string {
	if host, _, err := net.SplitHostPort(hostPort); err == nil {
		return host
	}
	return strings.Trim(hostPort, "[]")
}

// isThisMachine says whether a Host header names the machine that asks.
func isThisMachine(hostPort string) bool {
	host := hostOf(hostPort)
	if host == "localhost" {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback()
}
