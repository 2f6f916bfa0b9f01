package membership

import "time"

// ResultCheck asks whether the files of a job whose workers have finished are stored and intact.
type ResultCheck struct {
	Job     string
	View    uint64
	Outcome Outcome
}

// ResultFindings is the answer to a ResultCheck.
type ResultFindings struct {
	Damage     string   // names the missing or damaged files that keep the job from being done
	Warnings   []string // become part of the job's reason
	Uncopied   string   // why the copy to --checkpoints is incomplete
	IsBestLost bool     // the job is done without its best checkpoint
}

// resultChecks is the state of a job's checks.
type resultChecks struct {
	requested, passed uint64         // view numbers
	findings          ResultFindings // of the check that passed
	failures          int
	damage            string // that the last failed check found
}

// maxResultChecks is the number of failed checks after which the job fails.
const maxResultChecks = 3

// areResultsStored reports whether the check has passed in the current view, and requests it if necessary.
func (jc *controller) areResultsStored(o *Outcome) bool {
	if jc.config.CheckResults == nil || o == nil {
		return true
	}
	if jc.results.requested != jc.view.Number {
		jc.results.requested = jc.view.Number
		jc.config.CheckResults(ResultCheck{Job: jc.job, View: jc.view.Number, Outcome: *o})
	}
	return jc.results.passed == jc.view.Number
}

// ResultsChecked answers a ResultCheck. If files are missing or damaged, the job
// gets a new view, in which its workers save them again.
func (l *Leader) ResultsChecked(now time.Duration, check ResultCheck, findings ResultFindings) {
	jc := l.controllers[check.Job]
	damage := findings.Damage
	switch {
	case jc == nil || jc.view.Number != check.View:
	case damage == "":
		jc.results.passed = check.View
		jc.results.findings = findings
	default:
		jc.results.failures++
		jc.results.damage = damage
		jc.fault = &faultReport{at: now, fault: Fault{Kind: kindDisk, Text: damage}}
	}
}

// failIfResultsLost returns the command that ends a job whose workers cannot replace its lost files, or nil.
func (jc *controller) failIfResultsLost() []Command {
	if jc.results.failures < maxResultChecks {
		return nil
	}
	return []Command{{End: &End{
		Job: jc.job, State: JobFailed, Reason: "training is complete, but its files are not: " + jc.results.damage,
		Advice: "the other files remain usable; --weights last selects the final checkpoint",
	}}}
}
