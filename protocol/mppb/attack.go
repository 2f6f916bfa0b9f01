package mppb

import "fmt"

// MaxAttackFileBytes bounds the networks of an attack job, a batch, and its result.
const MaxAttackFileBytes = 4 << 30

// AttackFile names a transient file of an attack job: a part's input, or its result. The input of part 0 is the networks.
type AttackFile struct {
	Part   uint64
	Result bool
}

const attackPath = "parts/%d-result-%t"

// Path is the file's name for PutFile and GetFile.
func (f AttackFile) Path() string { return fmt.Sprintf(attackPath, f.Part, f.Result) }

// ParseAttackFile is the inverse of Path.
func ParseAttackFile(path string) (f AttackFile, ok bool) {
	_, err := fmt.Sscanf(path, attackPath, &f.Part, &f.Result)
	return f, err == nil && f.Path() == path
}
