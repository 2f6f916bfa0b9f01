package web

import (
	"net/http"
	"strconv"

	"mp/run/result"
	"mp/run/stored"
)

// withResults calls serve with the results of the requested run, or responds with an error.
func (s *Server) withResults(w http.ResponseWriter, r *http.Request, serve func(stored.Results)) {
	s.withSource(w, r, func(source stored.Source) { serve(stored.ReadResults(source)) })
}

// withSource is withResults for the run's files.
func (s *Server) withSource(w http.ResponseWriter, r *http.Request, serve func(stored.Source)) {
	name := r.PathValue("name")
	dir, err := s.runs.open(name)
	if err != nil {
		writeRunError(w, err)
		return
	}
	defer dir.Close()
	serve(stored.Source{Dir: s.runs.path(name), Files: dir.FS()})
}

func (s *Server) serveStoredResults(w http.ResponseWriter, r *http.Request) {
	s.withResults(w, r, func(results stored.Results) { writeJSON(w, results.List()) })
}

func (s *Server) serveStoredSheet(w http.ResponseWriter, r *http.Request) {
	s.servePictureOf(w, r, r.PathValue("sheet"), result.Record.Sheets)
}

func (s *Server) serveStoredPicture(w http.ResponseWriter, r *http.Request) {
	s.servePictureOf(w, r, r.PathValue("index"), func(record result.Record) []result.Picture { return record.Pictures })
}

// servePictureOf responds with one of the listed pictures of the requested record.
func (s *Server) servePictureOf(w http.ResponseWriter, r *http.Request, index string, list func(result.Record) []result.Picture) {
	s.withResults(w, r, func(results stored.Results) {
		record, _ := results.Find(r.PathValue("id")) // an unknown one has no pictures
		pictures := list(record)
		i, err := strconv.Atoi(index)
		if err != nil || i < 0 || i >= len(pictures) {
			s.serveNotFound(w, r)
			return
		}

		content, err := results.ReadPicture(pictures[i])
		if err != nil {
			writeError(w, http.StatusNotFound, "read the picture: %v", err)
			return
		}
		w.Header().Set("Content-Type", "image/png")
		_, _ = w.Write(content) // the browser may have left
	})
}
