// Package faultcluster runs coordinators and workers as processes on this machine, optionally on
// simulated hosts, links and small disks, and records their job's events and commits. Unlike
// localcluster it restarts nothing: the caller injects the faults and decides what follows.
//
// Start reading at Cluster. The package must not import cmd, drill or bench.
package faultcluster
