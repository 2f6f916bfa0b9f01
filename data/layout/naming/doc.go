// Package naming judges files, folders and columns by their names: kinds of files, names of splits, and
// words that suggest masks, copies or metadata. It imports no other package of layout.
package naming
