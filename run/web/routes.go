package web

import "net/http"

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
	serve   func(*Server, http.ResponseWriter, *http.Request) // nil serves the static files
}

// Routes returns all routes of a Server.
func Routes() []Route {
	return []Route{
		{"/", Open, nil}, // static files hold no secrets; the page prompts for a token when the API needs one
		{"POST /api/login", Open, (*Server).serveLogin},
		{"POST /api/logout", ReadOnly, (*Server).serveLogout},
		{"GET /api/me", ReadOnly, (*Server).serveMe},
		{"GET /api/runs", ReadOnly, (*Server).serveRuns},
		{"GET /api/runs/{name}", ReadOnly, (*Server).serveRun},
		{"GET /api/runs/{name}/pictures/{file}", ReadOnly, (*Server).serveSampleImage},
		{"GET /api/runs/{name}/tables/{file}", ReadOnly, (*Server).serveTable},
		{"GET /api/runs/{name}/stream", ReadOnly, (*Server).serveRunStream},
		{"GET /api/runs/{name}/results/{split}", ReadOnly, (*Server).serveResults},
		{"GET /api/runs/{name}/results/{split}/images", ReadOnly, (*Server).serveImageList},
		{"GET /api/runs/{name}/results/{split}/images/{id}", ReadOnly, (*Server).serveThumbnail},
		{"GET /api/runs/{name}/results/{split}/attacked", ReadOnly, (*Server).serveAttacked},
		{"GET /api/runs/{name}/stored", ReadOnly, (*Server).serveStoredResults},
		{"GET /api/runs/{name}/stored/{id}/{sheet}", ReadOnly, (*Server).serveStoredSheet},
		{"GET /api/runs/{name}/stored/{id}/pictures/{index}", ReadOnly, (*Server).serveStoredPicture},
		{"GET /api/runs/{name}/attacks", ReadOnly, (*Server).serveAttacks},
		{"GET /api/table", ReadOnly, (*Server).serveSeedTable},
		{"GET /api/stream", ReadOnly, (*Server).serveStream},
		{"POST /api/jobs/{id}/{verb}", Control, (*Server).serveJobAction},
		{"/api/", ReadOnly, (*Server).serveNotFound},
	}
}

func (s *Server) serveNotFound(w http.ResponseWriter, r *http.Request) {
	writeError(w, http.StatusNotFound, "not found: %s %s", r.Method, r.URL.Path)
}
