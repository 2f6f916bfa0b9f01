package server

// HasSeenEpochs reports whether this node has a job's logs open, and has processed the metrics of their first epochs.
func (srv *Server) HasSeenEpochs(job string, epochs int) bool {
	log, isOpen := srv.Runs.logs.Load(job)
	return isOpen && log.(*runLog).missingEpochs(epochs) == ""
}
