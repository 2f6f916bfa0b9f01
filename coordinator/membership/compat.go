package membership

import (
	"cmp"
	"slices"

	"mp/internal/legacytext"
)

// This file replays the raft logs of earlier releases. Their entries must have the effect that they had then.

// downgrade drops the fields of a command that were not stored at a level.
func (c *Command) downgrade(level uint32) {
	if level >= libtorchLevel {
		return
	}

	data := new(Dataset)
	binding := new(Binding)
	switch {
	case c.Join != nil:
		c.Join = new(*c.Join)
		data = &c.Join.Hello.Data
	case c.Submit != nil:
		c.Submit = new(*c.Submit)
		data = &c.Submit.Data
		if level < concurrentLevel {
			c.Submit.Sharing = Sharing{}
		}
		if level < identityLevel {
			c.Submit.Identity = Identity{}
		}
	case c.Start != nil:
		c.Start = new(*c.Start)
		data = &c.Start.Data
		binding = &c.Start.Binding
	case c.SetView != nil:
		c.SetView = new(*c.SetView)
		binding = &c.SetView.Binding
	case c.SetAttack != nil:
		c.SetAttack = new(*c.SetAttack)
		c.SetAttack.Binding.Libtorch = ""
	case c.Adopt != nil:
		c.Adopt = new(*c.Adopt)
		c.Adopt.Binding.Libtorch = ""
	}

	binding.Libtorch = ""
	if level < concurrentLevel {
		*binding = Binding{}
		data.ExtraSHA256 = ""
		data.ExtraImages = 0
	}
}

// replayRefusal returns a refusal if a Join failed at the state's level because the worker differed from the others: in
// its version below oneVersionLevel, and in its arithmetic, libraries or dataset below concurrentLevel.
func (s *State) replayRefusal(h Hello) *Refusal {
	if s.Level >= oneVersionLevel {
		return nil
	}

	var others Hello
	if len(s.Workers) > 0 {
		others = s.Workers[0].Hello
	}
	if j := s.Running(); j != nil {
		others.Version = cmp.Or(j.Version, others.Version)
		others.Data = cmp.Or(j.Data, others.Data)
	}

	differs := others.Version != "" && h.Version != others.Version
	if s.Level < concurrentLevel {
		hasOtherArithmetic := others.Arithmetic != "" && h.Arithmetic != "" && h.Arithmetic != others.Arithmetic
		hasOtherLibraries := slices.ContainsFunc(s.Workers, func(w *Worker) bool { return h.Difference(w.Hello.Versions) != "" })
		differs = differs || hasOtherArithmetic || hasOtherLibraries || others.Data.describeDifference(h.Data) != ""
	}
	if !differs {
		return nil
	}
	return &Refusal{Kind: RefuseConfiguration, Text: "the worker differs from the others"}
}

// raiseLevel raises State.Level, and migrates the state.
func (s *State) raiseLevel(level uint32) {
	if s.Level < typedLevel && level >= typedLevel {
		for _, j := range s.Jobs {
			if j.State == JobQueued && j.Attack == nil {
				j.Wait = WaitReason(legacytext.WaitReason(j.Reason))
			}
			if j.State == JobPaused && j.Parked {
				j.RequeueFor = legacytext.RequeueFor(j.Reason)
			}
		}
		for v := range s.Views() {
			v.DatasetFailed = len(v.Members) == 0 && legacytext.DatasetFailed(v.Reason)
		}
	}
	if s.Level < deliveryLevel && level >= deliveryLevel { // they may differ between coordinators; SetTarget rebuilds them
		s.Deliveries = nil
		s.Destinations = nil
	}
	s.Level = max(s.Level, level)
}

// queueLimit returns the number of unfinished jobs at which a submission is rejected.
func (s *State) queueLimit() int {
	if s.Level < oneVersionLevel {
		return 1_000
	}
	return maxUnfinishedJobs
}
