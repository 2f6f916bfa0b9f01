// Package prune lists and deletes data that accumulates on disk: a cluster's finished jobs, local
// runs and cached datasets. It never deletes anything in use, and deletes only if the options set
// Delete.
package prune
