// Package experiment records the results of attacks in their runs, and summarizes runs as a table with means
// over seeds. It only reads and writes files, and must not import libtorch or the cluster.
//
// Start reading at Record, then at ReadRun and NewTable.
package experiment
