// Package detect describes a dataset that has a standard layout, and completes the columns of any description.
// For any other dataset it returns an error. ../RULES.md lists its rules. It must not import inventory, check or
// propose. Start reading at Describe.
package detect
