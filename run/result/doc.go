// Package result owns a run's store of results: evaluations, attacks, certificates, explanations and the
// convolution's benchmark. Commands write a Record, and everything that displays results reads them
// through package stored. The package imports neither of them, nor libtorch. DESIGN.md has its invariants.
//
// A confusion matrix is kept as its non-zero cells, so that its memory does not grow with the square of the classes.
package result
