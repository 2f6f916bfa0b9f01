package coordinator

import (
	"encoding/json"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"mp/coordinator/membership"
)

func TestStateWithNewerLevelIsRejected(t *testing.T) {
	for _, level := range []uint32{membership.Level, membership.Level + 1} {
		state, err1 := json.Marshal(membership.State{Level: level})
		command, err2 := json.Marshal(membership.Command{SetLevel: &membership.SetLevel{Level: level}})
		entry := &raft.Log{Index: 1, Term: 1, Data: command}
		withSnapshot, withLog := filepath.Join(t.TempDir(), "raft"), t.TempDir()
		log, err3 := openRaftStore(withLog)
		if err := errors.Join(err1, err2, err3); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(log.StoreLog(entry), log.Close(), createDataDir(RestoreConfig{DataDir: withSnapshot, Nodes: []string{"a"}}, state, 1, 1)); err != nil {
			t.Fatal(err)
		}
		for where, err := range map[string]error{"snapshot": CheckDataDir(withSnapshot), "log": CheckDataDir(withLog)} {
			refused := errors.Is(err, ErrConfig) && strings.Contains(err.Error(), "newer version")
			if want := level > membership.Level; refused != want || !want && err != nil {
				t.Errorf("level %d from the %s: got %v, want a refusal: %t", level, where, err, want)
			}
		}
	}
}
