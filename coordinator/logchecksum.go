package coordinator

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"mp/protocol/client"
)

// bbolt has no checksums of values, and a node that applied an altered command would silently diverge from the
// others. So a command's entry has one in its Extensions.

func newLogEntry(command []byte) raft.Log {
	return raft.Log{Data: command, Extensions: binary.BigEndian.AppendUint32(nil, client.Checksum(command))}
}

// checkLogEntry returns an error if a stored entry is unreadable or altered.
func checkLogEntry(store raft.LogStore, index uint64) error {
	var entry raft.Log
	if err := store.GetLog(index, &entry); err != nil {
		return fmt.Errorf("entry %d: %w", index, err)
	}
	isAltered := len(entry.Extensions) > 0 && !bytes.Equal(entry.Extensions, newLogEntry(entry.Data).Extensions)
	if isAltered || entry.Index != index || entry.Type > raft.LogConfiguration {
		return fmt.Errorf("entry %d is damaged", index)
	}
	return nil
}

// checkLogEntries checks the entries from the newest back to the first gap, which a received snapshot leaves.
func checkLogEntries(store raft.LogStore) error {
	index, err := store.LastIndex()
	for ; err == nil && index > 0; index-- {
		err = checkLogEntry(store, index)
	}
	if errors.Is(err, raft.ErrLogNotFound) {
		return nil
	}
	return err
}
