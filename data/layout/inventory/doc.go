// Package inventory collects the fields of a dataset's images from paths, tables, sidecars and
// containers, and applies a description to them: each image gets a split, a label and a group. A group
// is a set of images, such as those of one patient, that should stay in one split. The package must not
// import detect or check. Start reading at Apply.
package inventory
