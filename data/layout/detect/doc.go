// Package detect proposes the description of a dataset that has no dataset.yaml, and completes the
// columns of any description. ../RULES.md lists its rules. It must not import inventory or check. Start
// reading at Describe, then rules.go.
package detect
