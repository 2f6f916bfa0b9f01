package job

import "regexp"

// guardPattern matches the suffix of --conv in which earlier releases named the newer options of a submitted job.
var guardPattern = regexp.MustCompile(` \(upgrade the cluster for [a-z0-9 -]+\)`)

// RemoveGuard returns a stored job's JSON, or its value of --conv, without that suffix.
func RemoveGuard(text string) string { return guardPattern.ReplaceAllString(text, "") }

// WorkersDataset is Spec.Data of a cluster job that trains on the dataset of its first worker.
const WorkersDataset = "(the workers')"
