// Package runfiles is a coordinator's file service. It receives and serves the files of runs, replicates them to
// the other coordinators, repairs and prunes them, and writes and reads backups.
//
// A file is recorded once its size, checksum and replicas are in the replicated state. The leader records files,
// and every node makes its disk match that record. The package reaches the state only through Node, and must import
// neither raft nor package coordinator, which decides which node serves a call and when a leader steps down.
// Package files stores the bytes.
//
// Start reading at Service, then at putfile.go (an upload), mirror.go (replication) and repair.go.
// ../DESIGN.md has the invariants.
package runfiles
