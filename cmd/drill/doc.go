// Package drill has the flags and output of `mp drill`. The drills are in app/drill.
package drill
