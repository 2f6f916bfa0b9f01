package web

import (
	"net/http"
	"strconv"

	"mp/run/result"
	"mp/run/stored"
)

// withStore calls serve with the results of the requested run, or responds with an error.
func (s *Server) withStore(w http.ResponseWriter, r *http.Request, serve func(result.Store)) {
	name := r.PathValue("name")
	dir, err := s.runs.open(name)
	if err != nil {
		writeRunError(w, err)
		return
	}
	defer dir.Close()
	serve(stored.ReadResults(stored.Source{Dir: s.runs.path(name), Files: dir.FS()}).Store)
}

func (s *Server) serveStoredResults(w http.ResponseWriter, r *http.Request) {
	s.withStore(w, r, func(store result.Store) { writeJSON(w, store.List()) })
}

func (s *Server) serveStoredSheet(w http.ResponseWriter, r *http.Request) {
	s.withStore(w, r, func(store result.Store) {
		record, _ := store.Find(r.PathValue("id")) // an unknown one has no sheets
		sheets := record.Sheets()
		i, err := strconv.Atoi(r.PathValue("sheet"))
		if err != nil || i < 0 || i >= len(sheets) {
			s.serveNotFound(w, r)
			return
		}

		content, err := store.ReadPicture(sheets[i])
		if err != nil {
			writeError(w, http.StatusNotFound, "read the picture: %v", err)
			return
		}
		w.Header().Set("Content-Type", "image/png")
		_, _ = w.Write(content) // the browser may have left
	})
}
