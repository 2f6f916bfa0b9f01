package perm

import (
	"cmp"
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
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

const alice, bob, team = 61001, 61002, 61000

// newACL returns a list that denies the owning group and all others.
func newACL(named ...aclEntry) acl {
	list := append(acl{{ownerTag, 7, noID}, {owningGroupTag, 0, noID}, {maskTag, 7, noID}, {othersTag, 0, noID}}, named...)
	slices.SortStableFunc(list, func(a, b aclEntry) int { return cmp.Compare(a.Tag, b.Tag) })
	return list
}

// makeSharedFolder returns a folder whose default ACL admits alice, bob and team.
func makeSharedFolder(t *testing.T) string {
	dir := t.TempDir()
	shared := newACL(aclEntry{userTag, 7, alice}, aclEntry{userTag, 7, bob}, aclEntry{groupTag, 7, team})
	if err := syscall.Setxattr(dir, "system.posix_acl_default", shared.encode(), 0); err != nil {
		t.Skip("no access control lists:", err)
	}
	return dir
}

// createFile creates an ordinary file, and replaces its inherited list unless list is nil.
func createFile(t *testing.T, path string, list acl) string {
	if err := os.WriteFile(path, nil, File); err != nil {
		t.Fatal(err)
	}
	if list == nil {
		return path
	}
	if err := syscall.Setxattr(path, aclAttribute, list.encode(), 0); err != nil {
		t.Fatal(err)
	}
	return path
}

// listReaders returns which of alice, bob and team have an entry that lets them read a file.
func listReaders(t *testing.T, path string) []uint32 {
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	a := readACL(path, info).findAudience(mayRead)
	return slices.DeleteFunc([]uint32{alice, bob, team}, func(id uint32) bool { return !a.users[id] && !a.groups[id] })
}

func TestCopyKeepsTheEntriesOfADefaultACLThatAllFilesAdmit(t *testing.T) {
	for name, c := range map[string]struct {
		image acl
		want  []uint32
	}{
		"inherited":       {nil, []uint32{alice, bob, team}},
		"one user":        {newACL(aclEntry{userTag, 4, alice}), []uint32{alice}},
		"a denied member": {newACL(aclEntry{userTag, 0, 61003}, aclEntry{groupTag, 4, team}), nil},
		"a denied user":   {newACL(aclEntry{userTag, 0, bob}, aclEntry{groupTag, 4, team}), []uint32{team}},
		"masked":          {acl{{ownerTag, 6, noID}, {userTag, 6, bob}, {owningGroupTag, 0, noID}, {maskTag, 2, noID}, {othersTag, 0, noID}}, nil},
		"only a group":    {acl{{ownerTag, 6, noID}, {owningGroupTag, 4, noID}, {othersTag, 0, noID}}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			dir := makeSharedFolder(t)
			r := NewReaders(dir)
			r.Add(createFile(t, filepath.Join(dir, "a.png"), nil))
			r.Add(createFile(t, filepath.Join(dir, "b.png"), c.image))

			pack := createFile(t, filepath.Join(dir, "train.pack"), nil)
			if err := r.Restrict(pack); err != nil {
				t.Fatal(err)
			}
			if got := listReaders(t, pack); !slices.Equal(got, c.want) {
				t.Errorf("got the readers %v, want %v", got, c.want)
			}
		})
	}
}

func TestCopyAccessReplacesTheDefaultACL(t *testing.T) {
	for name, c := range map[string]struct {
		model acl
		want  []uint32
	}{
		"one user": {newACL(aclEntry{userTag, 4, alice}), []uint32{alice}},
		"no list":  {acl{{ownerTag, 6, noID}, {owningGroupTag, 4, noID}, {othersTag, 0, noID}}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			dir := makeSharedFolder(t)
			model := createFile(t, filepath.Join(dir, "train.pack"), c.model)
			f, err := os.OpenFile(filepath.Join(dir, "copy"), os.O_RDWR|os.O_CREATE, PrivateFile)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()

			if err := CopyAccess(f, model); err != nil {
				t.Fatal(err)
			}
			if got := listReaders(t, f.Name()); !slices.Equal(got, c.want) {
				t.Errorf("got the readers %v, want %v", got, c.want)
			}
		})
	}
}

func TestHasReadersOfComparesNamedUsers(t *testing.T) {
	dir := makeSharedFolder(t)
	wide := createFile(t, filepath.Join(dir, "wide"), nil)
	narrow := createFile(t, filepath.Join(dir, "narrow"), newACL(aclEntry{userTag, 6, alice}))
	if !HasReadersOf(wide, narrow) {
		t.Error("the shared file lacks a reader of alice's")
	}
	if HasReadersOf(narrow, wide) {
		t.Error("alice's file has all readers of the shared one")
	}
}
