// Package rundir names the files of a run directory and recognizes one by them. It imports no other package of mp,
// so that datasets, checkpoints and metrics can use it. Package run reads and removes runs.
package rundir
