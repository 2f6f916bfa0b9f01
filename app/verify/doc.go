// Package verify trains ranges of a run's updates again and compares
// the results with the run's logs and checkpoints.
//
// A segment is the training that a run did with one job; resuming with other options starts a new
// one. A span is a range of a segment's updates, and a rerun is the `mp train` process that repeats
// a span. Help and messages call a span a "part" or "stretch", and a rerun a "replay".
//
// Start reading at Run. The package must not import cmd.
package verify
