// Package process starts child processes, restarts them when they fail, and reads their logs. It
// knows nothing of jobs and clusters. Start reading at Supervisor.
package process
