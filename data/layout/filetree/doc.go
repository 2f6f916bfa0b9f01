// Package filetree scans a folder (Scan), and finds the scanned image that a path names (Finder).
// Images are identified by their index in tree order. It knows no labels, and must not import reading.
package filetree
