// Package stored is the one reader of a run: its job, state, parents, history and results. Every view calls it, so that
// they agree. It owns which of several runs a name selects, which attacks form a worst case, and in which options runs differ. It
// only reads files, and must not import libtorch or the cluster.
//
// Start reading at Read. ReadState and ReadResults read only a part of a run.
package stored
