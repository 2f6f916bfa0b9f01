// Package doctor checks a machine's hardware, libraries and data (Machine.Examine), a device's results
// (CheckCompute) and a cluster's network (ExamineCluster). It must not import cmd.
package doctor
