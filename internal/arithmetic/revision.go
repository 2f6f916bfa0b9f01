// Package arithmetic numbers the ways in which versions of mp compute a run.
package arithmetic

// Revision must be raised by a release that gives any job other weights or metrics than the release before it, as a
// change of a kernel's rounding, of the gradient sum or of an augmentation does. `mp verify` replays only its own revision.
const Revision = 1
