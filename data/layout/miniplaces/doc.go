// Package miniplaces parses the label lists of MiniPlaces, and compares an unpacked archive with them.
// It must not import tables or dataset: the lists have a fixed format.
package miniplaces
