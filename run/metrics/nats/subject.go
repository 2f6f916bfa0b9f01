package nats

import (
	"fmt"
	"strconv"
	"strings"

	"mp/run/metrics"
)

// The stream stores all four-token subjects, mp.JOB.WORKER.KIND. Progress events have a fifth
// token, so they are not stored.
const (
	streamName     = "MP"
	streamSubjects = "mp.*.*.*"
	liveSubjects   = "mp.*.*." + liveSuffix
	liveSuffix     = string(metrics.KindProgress) + ".live"
)

// eventSubject returns the subject on which a worker publishes events of a kind.
func eventSubject(job, worker string, kind metrics.Kind) string {
	if kind == metrics.KindProgress {
		return "mp." + escape(job) + "." + escape(worker) + "." + liveSuffix
	}
	return "mp." + escape(job) + "." + escape(worker) + "." + escape(string(kind))
}

// parseSubject returns the job and the worker of a subject.
func parseSubject(subject string) (job, worker string, err error) {
	parts := strings.Split(subject, ".")
	if len(parts) < 4 || parts[0] != "mp" {
		return "", "", fmt.Errorf("subject %q is not mp.JOB.WORKER.KIND", subject)
	}
	if job, err = unescape(parts[1]); err == nil {
		worker, err = unescape(parts[2])
	}
	if err != nil {
		return "", "", fmt.Errorf("subject %q: %w", subject, err)
	}
	return job, worker, nil
}

// messageID returns the unique ID of an event. session is a random ID that distinguishes restarts of the same
// publisher.
func messageID(job, worker, session string, sequence uint64) string {
	return escape(job) + "." + escape(worker) + "." + session + "." + strconv.FormatUint(sequence, 10)
}

// parseSequence returns the sequence number that follows prefix in a message ID or reply subject.
func parseSequence(id, prefix string) (uint64, bool) {
	text, ok := strings.CutPrefix(id, prefix)
	if !ok {
		return 0, false
	}
	sequence, err := strconv.ParseUint(text, 10, 64)
	return sequence, err == nil
}

// escape percent-encodes all bytes except ASCII letters, digits, - and _, so that text is a valid
// subject token.
func escape(text string) string {
	var b strings.Builder
	for i := range len(text) {
		c := text[i]
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '-', c == '_':
			b.WriteByte(c)
		default:
			fmt.Fprintf(&b, "%%%02X", c)
		}
	}
	return b.String()
}

// unescape is the inverse of escape.
func unescape(text string) (string, error) {
	var b strings.Builder
	for i := 0; i < len(text); i++ {
		if text[i] != '%' {
			b.WriteByte(text[i])
			continue
		}
		if i+2 >= len(text) {
			return "", fmt.Errorf("%q ends inside a %%XX escape", text)
		}
		v, err := strconv.ParseUint(text[i+1:i+3], 16, 8)
		if err != nil {
			return "", fmt.Errorf("%q has no hexadecimal number after %%", text)
		}
		b.WriteByte(byte(v))
		i += 2
	}
	return b.String(), nil
}
