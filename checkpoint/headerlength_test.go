package checkpoint

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"testing"
)

// A safetensors header of 0x180 bytes makes the file start with the two bytes of a pickle.
func TestSafetensorsThatStartLikeAPickle(t *testing.T) {
	file := binary.LittleEndian.AppendUint64(nil, 0x180)
	file = fmt.Appendf(file, "%-384s\x00\x00\x00\x00", `{"w":{"dtype":"F32","shape":[1],"data_offsets":[0,4]}}`)
	if s, err := decodeFile(bytes.NewReader(file), int64(len(file))); err != nil || len(s.Model) != 1 {
		t.Errorf("got %v", err)
	}
}
