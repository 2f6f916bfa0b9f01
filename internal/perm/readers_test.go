package perm

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestACLThatDeniesAUserLimitsTheReaders(t *testing.T) {
	type entry struct {
		Tag, Permission uint16
		ID              uint32
	}
	const owner, user, group, mask, others = 1, 2, 4, 16, 32
	for permission, want := range map[uint16]bool{0: true, 7: false} {
		dir := t.TempDir()
		image := filepath.Join(dir, "a.png")
		if err := os.WriteFile(image, nil, 0o644); err != nil {
			t.Fatal(err)
		}
		entries := []entry{{owner, 6, 0}, {user, permission, 61002}, {group, 4, 0}, {mask, 7, 0}, {others, 4, 0}}
		acl, _ := binary.Append([]byte{2, 0, 0, 0}, binary.LittleEndian, entries)
		if err := syscall.Setxattr(image, aclAttribute, acl, 0); err != nil {
			t.Skip("no access control lists:", err)
		}

		r := NewReaders(dir)
		r.Add(image)
		if got := r.IsLimited(); got != want {
			t.Errorf("with the permission %d: limited is %t, want %t", permission, got, want)
		}
	}
}
