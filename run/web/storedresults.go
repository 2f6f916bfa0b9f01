package web

import (
	"net/http"
	"strconv"

	"mp/run/result"
	"mp/run/stored"
)

// sourceOf returns the files of the requested run.
func (s *Server) sourceOf(r runRequest) stored.Source {
	return stored.Source{Dir: s.runs.path(r.name), Files: r.dir.FS()}
}

func (s *Server) serveStoredResults(w http.ResponseWriter, r runRequest) {
	writeJSON(w, stored.ReadResults(s.sourceOf(r)).List())
}

func (s *Server) serveStoredSheet(w http.ResponseWriter, r runRequest) {
	s.servePictureOf(w, r, r.PathValue("sheet"), result.Record.Sheets)
}

func (s *Server) serveStoredPicture(w http.ResponseWriter, r runRequest) {
	s.servePictureOf(w, r, r.PathValue("index"), func(record result.Record) []result.Picture { return record.Pictures })
}

// servePictureOf responds with one of the listed pictures of the requested record.
func (s *Server) servePictureOf(w http.ResponseWriter, r runRequest, index string, list func(result.Record) []result.Picture) {
	results := stored.ReadResults(s.sourceOf(r))
	record, _ := results.Find(r.PathValue("id")) // an unknown one has no pictures
	pictures := list(record)
	i, err := strconv.Atoi(index)
	if err != nil || i < 0 || i >= len(pictures) {
		s.serveNotFound(w, r.Request)
		return
	}

	content, err := results.ReadPicture(pictures[i])
	if err != nil {
		writeError(w, http.StatusNotFound, "read the picture: %v", err)
		return
	}
	w.Header().Set("Content-Type", "image/png")
	_, _ = w.Write(content) // the browser may have left
}
