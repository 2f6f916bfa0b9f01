package web

import "net/http"

// Access is what a route asks of its visitor.
type Access int

// The levels of access. Each includes those before it.
const (
	Open    Access = iota // nothing
	Look                  // a token, or to be this process's user on this machine
	Control               // a Visitor with Control
)

// Route is what the server answers, and whom.
type Route struct {
	Pattern string // of http.ServeMux
	Access  Access
	serve   func(*Server, http.ResponseWriter, *http.Request) // nil: the pages
}

// Routes lists everything that a Server answers.
func Routes() []Route {
	return []Route{
		{"/", Open, nil}, // the pages hold no secret: they ask for a token where the routes behind them need one
		{"POST /api/login", Open, (*Server).serveLogin},
		{"POST /api/logout", Look, (*Server).serveLogout},
		{"GET /api/me", Look, (*Server).serveMe},
		{"GET /api/runs", Look, (*Server).serveRuns},
		{"GET /api/runs/{name}", Look, (*Server).serveRun},
		{"GET /api/runs/{name}/pictures/{file}", Look, (*Server).servePicture},
		{"GET /api/runs/{name}/tables/{file}", Look, (*Server).serveTable},
		{"GET /api/runs/{name}/stream", Look, (*Server).serveRunStream},
		{"GET /api/stream", Look, (*Server).serveStream},
		{"POST /api/jobs/{id}/{verb}", Control, (*Server).serveSteer},
		{"/api/", Look, (*Server).serveNothing},
	}
}

func (s *Server) serveNothing(w http.ResponseWriter, r *http.Request) {
	fail(w, http.StatusNotFound, "not found: %s %s", r.Method, r.URL.Path)
}
