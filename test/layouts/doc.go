// Package layouts tests dataset detection on generated datasets, and has only tests. A seed
// determines a ground truth (images, labels, splits and groups) and how it is stored: as folders,
// tables or containers, with the distractors of real datasets. layout.Open must recover the truth,
// or stop with an answer that recovers it, and a stray file must change nothing. The batches of a run, and of a second one after
// deletions, must have those labels and the printed counts. The generator must not depend on the detector's
// rules. Start reading at layouts_test.go.
//
//	go test ./test/layouts -layouts 20000        # as make layouts
//	go test ./test/layouts -first 1234 -layouts 1 -keep /tmp/case
package layouts
