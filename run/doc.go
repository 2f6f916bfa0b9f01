// Package run finds, reads and removes run directories. Package rundir names their files.
//
// Reading goes by file names and tolerates damage. Removal needs proof from the files' content (CheckOrigin), and
// then deletes only the paths that mp writes (ownPaths), so a new file in a run needs a pattern there.
//
// It imports nothing that trains, schedules or displays a run, and needs no native library.
package run
