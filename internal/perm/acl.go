package perm

import (
	"cmp"
	"encoding/binary"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"syscall"
)

// The format of POSIX access control lists (ACL); see linux/posix_acl_xattr.h.
const (
	aclAttribute = "system.posix_acl_access"
	aclHeader    = "\x02\x00\x00\x00"
	noID         = ^uint32(0)
)

// The tags of entries, in the order that the kernel requires.
const (
	ownerTag uint16 = 1 << iota
	userTag
	owningGroupTag
	groupTag
	maskTag
	othersTag
)

// Permissions of an entry.
const (
	mayRead       uint16 = 4
	mayEnter      uint16 = 1
	mayDoAnything uint16 = 7
)

type aclEntry struct {
	Tag, Permission uint16
	ID              uint32
}

// acl is the access control list of a file. A file without one has the three entries of its mode.
// The entries of the owner and the owning group have their IDs, which the kernel ignores.
type acl []aclEntry

// hasACL reports whether a file has an access control list, whose mask replaces the group's bits.
func hasACL(path string) bool {
	size, err := syscall.Getxattr(path, aclAttribute, nil)
	return err == nil && size > 0
}

// readACL returns the list of the file at path, which info describes. If it is unreadable, it admits only the owner.
func readACL(path string, info fs.FileInfo) acl {
	stat := statOf(info)
	mode := uint16(info.Mode().Perm())
	list := acl{{ownerTag, mode >> 6, stat.Uid}, {owningGroupTag, mode >> 3 & mayDoAnything, stat.Gid}, {othersTag, mode & mayDoAnything, noID}}

	size, err := syscall.Getxattr(path, aclAttribute, nil)
	if err != nil || size <= len(aclHeader) {
		return list
	}
	value := make([]byte, size)
	stored := make(acl, (size-len(aclHeader))/binary.Size(aclEntry{}))
	read, readErr := syscall.Getxattr(path, aclAttribute, value)
	_, decodeErr := binary.Decode(value[len(aclHeader):], binary.LittleEndian, stored)
	if errors.Join(readErr, decodeErr) != nil || read != size {
		list[1].Permission = 0
		list[2].Permission = 0
		return list
	}

	for i, e := range stored {
		switch e.Tag {
		case ownerTag:
			stored[i].ID = stat.Uid
		case owningGroupTag:
			stored[i].ID = stat.Gid
		}
	}
	return stored
}

// encode returns the value of aclAttribute. The kernel stores three entries as a mode, and removes any other list.
func (a acl) encode() []byte {
	value, _ := binary.Append([]byte(aclHeader), binary.LittleEndian, a) // entries have a fixed size
	return value
}

// isExtended reports whether a has more than the entries of a mode.
func (a acl) isExtended() bool {
	return slices.ContainsFunc(a, func(e aclEntry) bool { return e.Tag == maskTag })
}

// moveOwningGroup returns a for a file of another group, which gets no access. The present one keeps its own.
func (a acl) moveOwningGroup() acl {
	moved := slices.Clone(a)
	i := slices.IndexFunc(moved, func(e aclEntry) bool { return e.Tag == owningGroupTag })
	named := aclEntry{groupTag, moved[i].Permission, moved[i].ID}
	moved[i].Permission = 0

	if j := slices.IndexFunc(moved, func(e aclEntry) bool { return e.Tag == groupTag && e.ID == named.ID }); j >= 0 {
		moved[j].Permission |= named.Permission
		return moved
	}
	moved = append(moved, named)
	slices.SortFunc(moved, func(x, y aclEntry) int { return cmp.Or(cmp.Compare(x.Tag, y.Tag), cmp.Compare(x.ID, y.ID)) })
	return moved
}

// audience states who has one permission for a file. The members of groups are unknown, so its methods report only
// what is certain.
type audience struct {
	owner         uint32
	users, groups map[uint32]bool // those with an entry; the owner can always change the mode
	others        bool
}

func (a acl) findAudience(permission uint16) audience {
	mask := mayDoAnything
	if i := slices.IndexFunc(a, func(e aclEntry) bool { return e.Tag == maskTag }); i >= 0 {
		mask = a[i].Permission
	}

	found := audience{users: map[uint32]bool{}, groups: map[uint32]bool{}}
	for _, e := range a {
		isGranted := e.Permission&mask&permission != 0
		switch e.Tag {
		case ownerTag:
			found.owner = e.ID
		case userTag:
			found.users[e.ID] = isGranted
		case owningGroupTag, groupTag:
			found.groups[e.ID] = found.groups[e.ID] || isGranted
		case othersTag:
			found.others = e.Permission&permission != 0
		}
	}
	found.users[found.owner] = true
	return found
}

// admitsUnnamed reports whether all users without an entry of their own are admitted, whatever their groups.
func (a audience) admitsUnnamed() bool {
	for _, isGranted := range a.groups {
		if !isGranted {
			return false
		}
	}
	return a.others
}

func (a audience) admitsUser(id uint32) bool {
	isGranted, isNamed := a.users[id]
	return isGranted || !isNamed && a.admitsUnnamed()
}

// admitsGroup reports whether all members of a group are admitted, except perhaps the users that other names.
func (a audience) admitsGroup(id uint32, other audience) bool {
	for user, isGranted := range a.users {
		if _, isNamed := other.users[user]; !isGranted && !isNamed {
			return false
		}
	}
	return a.groups[id] || a.admitsUnnamed()
}

func (a audience) admitsAll() bool {
	return a.admitsUnnamed() && !slices.Contains(slices.Collect(maps.Values(a.users)), false)
}
