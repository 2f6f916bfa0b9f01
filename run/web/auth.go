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

	"mp/internal/localuser"
)

// contentSecurityPolicy allows only this server's resources, and no inline scripts or styles.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; form-action 'self'; " +
	"base-uri 'none'; frame-ancestors 'none'"

// withSecurity rejects cross-origin requests, sets the security headers and handles login links.
func (s *Server) withSecurity(next http.Handler) http.Handler {
	cross := http.NewCrossOriginProtection()
	for _, name := range s.cfg.Hosts { // A proxy may rewrite Host but not Origin, and over plain HTTP browsers send no Sec-Fetch-Site.
		for _, scheme := range []string{"http://", "https://"} {
			if err := cross.AddTrustedOrigin(scheme + name); err != nil {
				s.log.Warn("invalid host name for the web page", "reason", err)
			}
		}
	}

	cross.SetDenyHandler(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		writeError(w, http.StatusForbidden, "cross-origin request rejected")
	}))

	return cross.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		if r.URL.Query().Has("token") {
			s.serveLoginLink(w, r) // exchanges the token for a session cookie, and redirects
			return
		}
		next.ServeHTTP(w, r)
	}))
}

// authorize returns a handler that serves route to visitors with the required access.
func (s *Server) authorize(route Route) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if route.Access > Open {
			v, err := s.authenticate(r)
			if err == nil && route.Access == Control && !v.Control {
				err = &httpError{http.StatusForbidden, v.Name + " has read-only access; use a client token to control jobs"}
			}
			if err != nil {
				s.denyAccess(w, r, err)
				return
			}
			r = r.WithContext(context.WithValue(r.Context(), visitorKey{}, v))
		}

		route.serve(s, w, r)
	})
}

type visitorKey struct{}

// visitorOf returns the visitor of a request that has passed authorize.
func visitorOf(r *http.Request) Visitor {
	v, _ := r.Context().Value(visitorKey{}).(Visitor)
	return v
}

// httpError is an error with an HTTP status code.
type httpError struct {
	status int
	text   string
}

func (r *httpError) Error() string { return r.text }

// denyAccess responds to a request that failed authentication or authorization.
func (s *Server) denyAccess(w http.ResponseWriter, r *http.Request, err error) {
	status := http.StatusUnauthorized
	if known, ok := errors.AsType[*httpError](err); ok {
		status = known.status
	}
	if status != http.StatusUnauthorized { // not being logged in is routine
		s.log.Warn("rejected a web request", "remote", requestSource(r), "path", r.URL.Path, "reason", err)
	}
	writeError(w, status, "%v", err)
}

// authenticate identifies the sender of a request by bearer token, session cookie or local user ID.
func (s *Server) authenticate(r *http.Request) (Visitor, error) {
	if token, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer "); ok {
		return s.login.verifyToken(r, token)
	}
	if v, ok := s.login.lookup(r); ok {
		return v, nil
	}

	err := s.checkLocal(r) // checkLocalUser, except in tests
	switch {
	case err != nil:
		why := err.Error()
		if other, ok := errors.AsType[*localuser.OtherUserError](err); ok {
			why = fmt.Sprintf("it belongs to user %s, and you are user %s", localuser.Current(), other.User)
		}
		token := "the --token that mp was started with, if any"
		if s.cfg.AcceptsRoleTokens {
			token = "a token from `mp token`"
		}
		return Visitor{}, fmt.Errorf("this page requires a token (%s): open the URL that mp printed, or enter %s", why, token)
	case !isLoopbackHost(r.Host) && !s.isAllowedHost(r.Host):
		// Prevents DNS rebinding, by which any site could read and control runs.
		return Visitor{}, &httpError{http.StatusForbidden, r.Host + " is not an allowed host name: " +
			"open the page as localhost or with a token; behind a proxy, start mp with --http-host " + hostOf(r.Host)}
	}
	return Visitor{Name: "user " + localuser.Current().String(), Control: true}, nil
}

// proxyHeaders returns the headers that mark a request as forwarded.
func proxyHeaders() []string { return []string{"Forwarded", "X-Forwarded-For", "X-Real-Ip", "Via"} }

// checkLocalUser returns nil if a request comes directly, without a proxy, from this process's user
// or root on this machine.
func checkLocalUser(r *http.Request) error {
	for _, h := range proxyHeaders() {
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

// ConnContext is the http.Server.ConnContext hook. It lets handlers identify the local user that
// owns a connection.
func ConnContext(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, sync.OnceValue(func() error { return localuser.Check(c) }))
}

// requestSource returns the remote host of a request, or the user name for another local user.
func requestSource(r *http.Request) string {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		host = r.RemoteAddr
	}
	if check, ok := r.Context().Value(connKey{}).(func() error); ok {
		if other, ok := errors.AsType[*localuser.OtherUserError](check()); ok {
			return "user " + other.User.String()
		}
	}
	return host
}

// isAllowedHost reports whether a Host header matches one of Config.Hosts.
func (s *Server) isAllowedHost(hostPort string) bool {
	return slices.ContainsFunc(s.cfg.Hosts, func(name string) bool { return strings.EqualFold(hostOf(name), hostOf(hostPort)) })
}

// hostOf returns a Host header without its port.
func hostOf(hostPort string) string {
	if host, _, err := net.SplitHostPort(hostPort); err == nil {
		return host
	}
	return strings.Trim(hostPort, "[]")
}

// isLoopbackHost reports whether a Host header is localhost or a loopback address.
func isLoopbackHost(hostPort string) bool {
	host := hostOf(hostPort)
	if host == "localhost" {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback()
}
