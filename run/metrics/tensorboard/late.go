package tensorboard

import (
	"errors"
	"fmt"
	"os"
	"slices"
)

// This file inserts events that arrive after newer ones, as from another coordinator or a run's copy. The files
// are append-only, so it writes a restart marker, and then all records from that update on in order.

// record is an encoded event.
type record struct {
	position
	encoded []byte
}

// position identifies a record among those of one TensorBoard run.
type position struct {
	series string
	step   int
}

// insertLate writes the late records that the files lack.
func (l *eventLog) insertLate() error {
	if len(l.late) == 0 {
		return nil
	}
	late := l.late
	l.late = nil
	records, err := l.readVisibleRecords()
	if err != nil {
		return err
	}

	isWritten := map[position]bool{}
	for _, r := range records {
		isWritten[r.position] = true
	}
	from := -1
	for _, r := range late {
		if isWritten[r.position] {
			continue
		}
		isWritten[r.position] = true
		records = append(records, r)
		if from < 0 || r.step < from {
			from = r.step
		}
	}
	if from < 0 {
		return nil
	}

	records = slices.DeleteFunc(records, func(r record) bool { return r.step < from })
	slices.SortStableFunc(records, func(a, b record) int { return a.step - b.step })
	first, _ := decodeEvent(records[0].encoded) // it was encoded or validated before
	if err := l.append(tfEvent{time: first.time, step: from, restart: true}.encode()); err != nil {
		return err
	}
	for _, r := range records {
		if err := l.append(r.encoded); err != nil {
			return err
		}
		l.lastUpdate[r.series] = max(l.lastUpdate[r.series], r.step)
	}
	return nil
}

// readVisibleRecords returns the records of mp that no restart marker has discarded.
func (l *eventLog) readVisibleRecords() (records []record, err error) {
	files, err := l.listFiles()
	if err != nil {
		return nil, err
	}
	for _, path := range files {
		f, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		_, err = readRecords(f, func(encoded []byte) error {
			m, err := decodeEvent(encoded)
			if err != nil {
				return fmt.Errorf("%w: %w", errCorrupt, err)
			}
			if m.restart {
				records = slices.DeleteFunc(records, func(r record) bool { return r.step >= m.step })
			}
			if _, series, ok := parseSource(m.writer); ok {
				records = append(records, record{position{series, m.step}, encoded})
			}
			return nil
		})
		f.Close()
		if err != nil && !errors.Is(err, errCorrupt) { // TensorBoard also reads a file only up to the damage
			return nil, err
		}
	}
	return records, nil
}
