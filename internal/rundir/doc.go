// Package rundir names the files of a run directory, defines which make a complete run (Kind), and recognizes
// a run by them. It imports no other package of mp, so that datasets, checkpoints and metrics can use it.
// Package run reads and removes runs.
package rundir
