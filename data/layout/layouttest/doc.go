// Package layouttest writes small datasets and opens them, for the tests of layout and its subpackages.
// It must not be imported outside tests.
package layouttest
