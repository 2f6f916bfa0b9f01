package membership

import (
	"fmt"
	"slices"
)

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

// dropLibtorch drops the version of libtorch, which coordinators below libtorchLevel do not decode. The leader
// still keeps other versions out of a running job, whose next view records it.
func (c *Command) dropLibtorch() {
	switch {
	case c.Start != nil:
		c.Start = new(*c.Start)
		c.Start.Binding.Libtorch = ""
	case c.SetView != nil:
		c.SetView = new(*c.SetView)
		c.SetView.Binding.Libtorch = ""
	case c.SetAttack != nil:
		c.SetAttack = new(*c.SetAttack)
		c.SetAttack.Binding.Libtorch = ""
	case c.Adopt != nil:
		c.Adopt = new(*c.Adopt)
		c.Adopt.Binding.Libtorch = ""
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

// describeMismatch describes how a worker's arithmetic, libraries or dataset differ from the
// cluster's, or returns "". Below ConcurrentLevel all workers must agree in them.
func (s *State) describeMismatch(h Hello) string {
	data := Dataset{}
	owner := ""
	if j := s.Running(); j != nil {
		data = j.Data
		owner = j.ID
	}
	for i, w := range s.Workers {
		a, b := w.Hello.Arithmetic, h.Arithmetic
		bothKnown := a != "" && b != ""
		if i == 0 && bothKnown && a != b {
			return fmt.Sprintf("processor mismatch: %s on host %s uses %s, %s uses %s", h.Device, h.Host, b, w.shortName(), a)
		}
		if d := h.Difference(w.Hello.Versions); d != "" {
			return fmt.Sprintf("%s on host %s has %s, which %s has", h.Device, h.Host, d, w.shortName())
		}
		if i == 0 && data == (Dataset{}) {
			data = w.Hello.Data
			owner = w.shortName()
		}
	}
	if diff := data.describeDifference(h.Data); diff != "" {
		return fmt.Sprintf("dataset mismatch: the images of %s on host %s (%s) differ from those of %s: %s",
			h.Device, h.Host, h.Data.Directory, owner, diff)
	}
	return ""
}
