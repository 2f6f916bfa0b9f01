// Package experiment summarizes runs as a table with means over seeds. It only reads files, and must not import
// libtorch or the cluster.
//
// Start reading at ReadRun, then at NewTable.
package experiment
