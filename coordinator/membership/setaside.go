package membership

import "slices"

// A worker that reports a disk fault is set aside: no job gets it until it withdraws the report. It
// stays in its view only while no healthy worker has the training state.

// isSetAside reports whether the worker can neither load nor save checkpoints.
func (p *peer) isSetAside() bool { return p.status.DiskFault != "" }

func (p *peer) describeSetAside() string {
	return p.worker.displayName() + " is set aside: " + p.status.DiskFault
}

// DescribeFault returns why a worker is left out of all jobs, or of one whose dataset it cannot get, as
// with a full cache. It returns "" if it is not.
func (s Status) DescribeFault() string {
	for _, x := range s.Prepared {
		if s.DiskFault == "" && x.Delay == DatasetFailed {
			return "for " + x.Job + ", it " + x.Waiting
		}
	}
	return s.DiskFault
}

// logDiskFaults returns a note for each worker that was set aside or has recovered since the last call.
func (l *liveness) logDiskFaults() (out []Command) {
	for _, p := range l.peerList {
		if p.setAsideLogged == p.isSetAside() {
			continue
		}
		note := &Note{Topic: TopicDisk, Worker: p.worker.ID, Text: p.worker.displayName() + " can write to its disk again"}
		p.setAsideLogged = p.isSetAside()
		if p.isSetAside() {
			note.Text = p.describeSetAside()
			note.Warning = true
			note.Advice = "free up space or repair the disk; the worker then returns automatically"
		}
		if p.memberOf != nil {
			note.Job = p.memberOf.job
		}
		out = append(out, Command{Note: note})
	}
	return out
}

// dismissSetAside marks the candidates that are set aside as leaving, unless the job needs their training state.
func (jc *controller) dismissSetAside() {
	hasHealthyHolder := slices.ContainsFunc(jc.candidates, func(c candidate) bool { return c.canSave() && !c.leaving })
	for i := range jc.candidates {
		c := &jc.candidates[i]
		isNeeded := c.hasState && !hasHealthyHolder
		if c.peer.isSetAside() && !isNeeded {
			c.leaving = true
		}
	}
}

func (c candidate) canSave() bool { return c.hasState && !c.peer.isSetAside() }

// countSetAside returns the number of candidates that are set aside.
func (jc *controller) countSetAside() (n int) {
	for i := range jc.candidates {
		n += boolToInt(jc.candidates[i].peer.isSetAside())
	}
	return n
}

// hasHolderSetAside reports whether a worker with the job's training state is set aside.
func (jc *controller) hasHolderSetAside(j *Job) bool {
	return slices.ContainsFunc(jc.peerList, func(p *peer) bool { return p.isSetAside() && p.hasState(j) })
}

// chooseSavers returns the members of a save view: the healthy holders or, if there are none, the
// other holders and the workers that can copy their state. isHandover reports whether a disk fault
// makes these differ from the current members.
func (jc *controller) chooseSavers() (savers []candidate, isHandover bool) {
	hasHealthyHolder := slices.ContainsFunc(jc.candidates, candidate.canSave)
	for _, c := range jc.candidates {
		isChosen := c.canSave()
		if !hasHealthyHolder {
			isChosen = c.hasState || !c.leaving
		}
		if isChosen {
			savers = append(savers, c)
		}
		isAffected := c.peer.isSetAside() || !hasHealthyHolder
		if isAffected && isChosen != c.isMember {
			isHandover = true
		}
	}
	return savers, isHandover
}
