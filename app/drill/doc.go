// Package drill injects faults into a cluster of processes and checks that the final weights are
// unchanged. All lists the drills; start reading at Run or Soak. The package must not import cmd.
//
// In the checks, "detection time" runs from a fault to the first warning, whose text is the "root cause",
// and "next step" to the next committed update. A "recorded step" is a commit that the leader reports.
package drill
