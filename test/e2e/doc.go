// Package e2e tests the main job as a user runs it, with a program that plain `go build` has built.
package e2e
