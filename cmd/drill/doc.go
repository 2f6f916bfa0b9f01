// Package drill has the flags and output of `mp drill`. The drills are in internal/drill.
package drill
