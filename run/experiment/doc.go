// Package experiment summarizes the runs of package stored as a table with means over seeds, and as a list. It reads
// no files.
//
// Start reading at NewTable.
package experiment
