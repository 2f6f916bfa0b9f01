// Package propose lists the ways in which a dataset could be declared, and tries each with layout.Open. Its results reach
// a reading only through the user, or by reproducing the images of an earlier run. So layout and its other subpackages
// must not import it. Start reading at CompleteQuestion.
package propose
