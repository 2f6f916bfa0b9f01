// Package result defines the result files that evaluation, attacks, benchmarks and verification write, and that
// reports read. It imports none of them.
//
// A confusion matrix is kept as its non-zero cells, so that its memory does not grow with the square of the classes.
package result
