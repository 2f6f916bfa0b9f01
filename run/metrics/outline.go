package metrics

import (
	"bytes"
	"io"
)

// LineKind returns the kind of the event in a line that JSONL wrote, without decoding it. It is empty if the line does
// not start like one.
func LineKind(line []byte) Kind {
	_, rest, _ := bytes.Cut(line[:min(len(line), 120)], []byte(`"kind":"`))
	kind, _, _ := bytes.Cut(rest, []byte(`"`))
	return Kind(kind)
}

// Outline returns the complete lines of a log without worker reports and histograms, and with only the last of
// consecutive steps. Its size depends on the number of epochs, and it has all of a run's latest results.
func Outline(log io.Reader) ([]byte, error) {
	var outline []byte
	kept := 0 // length of outline without a step at its end
	for lines := NewLines(log); ; {
		line, err := lines.Next()
		if line == nil {
			return outline, err
		}
		switch LineKind(line) {
		case KindWorker, KindHistograms:
		case KindStep:
			outline = append(append(outline[:kept], line...), '\n')
		default:
			outline = append(append(outline, line...), '\n')
			kept = len(outline)
		}
	}
}
