package membership

import "slices"

// downgrade drops the fields that older coordinators do not decode, so that all have the same
// state: the extra data, the job's priority and limits (Sharing), and its binding. They came with
// ConcurrentLevel, the level from which several jobs can run at once.
func (c *Command) downgrade() {
	switch {
	case c.Join != nil:
		c.Join = new(*c.Join)
		c.Join.Hello.Data.ExtraSHA256 = ""
		c.Join.Hello.Data.ExtraImages = 0
	case c.Submit != nil:
		c.Submit = new(*c.Submit)
		c.Submit.Data.ExtraSHA256 = ""
		c.Submit.Data.ExtraImages = 0
		c.Submit.Sharing = Sharing{}
	case c.Start != nil:
		c.Start = new(*c.Start)
		c.Start.Data.ExtraSHA256 = ""
		c.Start.Data.ExtraImages = 0
		c.Start.Binding = Binding{}
	case c.SetView != nil:
		c.SetView = new(*c.SetView)
		c.SetView.Binding = Binding{}
	}
}

// isLegacy reports whether the worker's version predates the credentials that the leader issues at
// admission, so that it cannot prove its previous ID. Such versions report no arithmetic.
func (h *Hello) isLegacy() bool { return h.Arithmetic == "" }

// HasLegacyWorkers reports whether a job's workers predate credentials, and so upload its
// checkpoints without one.
func (s *State) HasLegacyWorkers(j *Job) bool {
	return j.isActive() && slices.ContainsFunc(s.Workers, func(w *Worker) bool { return w.Hello.isLegacy() && w.Hello.Version == j.Version })
}
