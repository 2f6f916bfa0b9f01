// Package layout interprets a folder, an archive or a set of containers as a dataset: its images, their
// splits and their labels. It must not import pack or any other package that stores pixels.
//
// Open takes four steps. Package filetree scans the folder. dataset.yaml or package detect gives a
// reading.Description, which flags override. Package inventory applies it to each image, and package
// check looks for what it leaves unexplained. Start reading at Root, then describe.go; DESIGN.md has
// the reasons.
package layout
