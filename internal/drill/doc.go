// Package drill injects faults into a cluster of processes and checks that the final weights are
// unchanged. All lists the drills; start reading at Run or Soak. The package must not import cmd.
package drill
