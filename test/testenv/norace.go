//go:build !race

package testenv

// Race is true under the race detector, which makes Go code about ten times slower.
const Race = false
