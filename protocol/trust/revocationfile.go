package trust

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"mp/internal/atomicfile"
	"mp/internal/bounded"
	"mp/internal/perm"
)

const maxRevocationFileBytes = 16 << 20

// RevocationFile is the path of a copy of a cluster's revocations, in its directory of runs. The copy outlives the raft
// log, and serves processes that have no coordinator. It is named after the CA, because clusters may share a directory.
type RevocationFile string

func newRevocationFile(dir string, caName, caKeyID []byte) RevocationFile {
	sum := sha256.Sum256(slices.Concat(caName, caKeyID))
	return RevocationFile(filepath.Join(dir, fmt.Sprintf(".revoked-%x.json", sum[:6])))
}

// RevocationFile returns this CA's file in dir.
func (a *Authority) RevocationFile(dir string) RevocationFile {
	return newRevocationFile(dir, a.root.RawSubject, a.root.SubjectKeyId)
}

// RevocationFile returns the file in dir of the CA that issued the identity's certificate.
func (i *Identity) RevocationFile(dir string) RevocationFile {
	i.mu.Lock()
	defer i.mu.Unlock()
	return newRevocationFile(dir, i.cert.Leaf.RawIssuer, i.cert.Leaf.AuthorityKeyId)
}

// Read returns the revocations. A missing file has none.
func (f RevocationFile) Read() (list []Revocation, err error) {
	text, err := bounded.ReadFile(string(f), maxRevocationFileBytes)
	if err == nil {
		err = json.Unmarshal(text, &list)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the revoked tokens in %s: %w", filepath.Base(string(f)), err)
	}
	return list, nil
}

// Write replaces the file atomically.
func (f RevocationFile) Write(list []Revocation) error {
	text, err := json.Marshal(list)
	if err != nil {
		return err
	}
	return atomicfile.Write(string(f), text, perm.File)
}
