package mppb

import "fmt"

// MaxAttackFileBytes is the maximum size of an attack job's models, of one batch, and of its
// result.
const MaxAttackFileBytes = 4 << 30

// AttackFile identifies a temporary file of an attack job: the input or the result of one part. The
// input of part 0 holds the models.
type AttackFile struct {
	Part   uint64
	Result bool
}

const attackPath = "parts/%d-result-%t"

// Path returns the file's name for the RPCs PutFile and GetFile.
func (f AttackFile) Path() string { return fmt.Sprintf(attackPath, f.Part, f.Result) }

// ParseAttackFile is the inverse of Path.
func ParseAttackFile(path string) (f AttackFile, ok bool) {
	_, err := fmt.Sscanf(path, attackPath, &f.Part, &f.Result)
	return f, err == nil && f.Path() == path
}
