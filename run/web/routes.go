package web

import (
	"net/http"
	"os"
)

// Access is the permission that a route requires.
type Access int

// The permissions. Each includes those before it.
const (
	Open     Access = iota // no authentication
	ReadOnly               // a token, or this process's user on this machine
	Control                // a user who may also control jobs
)

// Route is an HTTP route and the access that it requires.
type Route struct {
	Pattern string // of http.ServeMux
	Access  Access
	serve   func(*Server, http.ResponseWriter, *http.Request)
}

// Routes returns all routes of a Server.
func Routes() []Route {
	return []Route{
		{"/", Open, (*Server).servePage}, // static files hold no secrets; the page prompts for a token when the API needs one
		{"POST /api/login", Open, (*Server).serveLogin},
		{"POST /api/logout", ReadOnly, (*Server).serveLogout},
		{"GET /api/me", ReadOnly, (*Server).serveMe},
		{"GET /api/runs", ReadOnly, (*Server).serveRuns},
		{"GET /api/runs/{name}", ReadOnly, withRun((*Server).serveRun)},
		{"GET /api/runs/{name}/pictures/{file}", ReadOnly, withRun((*Server).serveSampleImage)},
		{"GET /api/runs/{name}/tables/{file}", ReadOnly, withRun((*Server).serveTable)},
		{"GET /api/runs/{name}/stream", ReadOnly, withRun((*Server).serveRunStream)},
		{"GET /api/runs/{name}/results/{split}", ReadOnly, (*Server).serveResults},
		{"GET /api/runs/{name}/results/{split}/images", ReadOnly, (*Server).serveImageList},
		{"GET /api/runs/{name}/results/{split}/images/{id}", ReadOnly, (*Server).serveThumbnail},
		{"GET /api/runs/{name}/results/{split}/attacked", ReadOnly, (*Server).serveAttacked},
		{"GET /api/runs/{name}/stored", ReadOnly, withRun((*Server).serveStoredResults)},
		{"GET /api/runs/{name}/stored/{id}/{sheet}", ReadOnly, withRun((*Server).serveStoredSheet)},
		{"GET /api/runs/{name}/stored/{id}/pictures/{index}", ReadOnly, withRun((*Server).serveStoredPicture)},
		{"GET /api/runs/{name}/attacks", ReadOnly, withRun((*Server).serveAttacks)},
		{"GET /api/table", ReadOnly, (*Server).serveSeedTable},
		{"GET /api/stream", ReadOnly, (*Server).serveStream},
		{"POST /api/jobs/{id}/{verb}", Control, (*Server).serveJobAction},
		{"/api/", ReadOnly, (*Server).serveNotFound},
	}
}

func (s *Server) serveNotFound(w http.ResponseWriter, r *http.Request) {
	writeError(w, http.StatusNotFound, "not found: %s %s", r.Method, r.URL.Path)
}

// runRequest is a request for a run, whose directory is open.
type runRequest struct {
	*http.Request
	name string
	dir  *os.Root
}

// withRun returns a handler that calls serve if the run in the URL can be opened.
func withRun(serve func(*Server, http.ResponseWriter, runRequest)) func(*Server, http.ResponseWriter, *http.Request) {
	return func(s *Server, w http.ResponseWriter, r *http.Request) {
		dir, err := s.runs.open(r.PathValue("name"))
		if err != nil {
			writeRunError(w, err)
			return
		}
		defer dir.Close()
		serve(s, w, runRequest{Request: r, name: r.PathValue("name"), dir: dir})
	}
}
