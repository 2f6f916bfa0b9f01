// Package check looks for evidence that a dataset was misread, such as masks among the images or an
// unused column of splits. ../RULES.md lists its rules. It must not import detect, so that a
// description is judged independently of its origin. Start reading at Run.
package check
