package rundir

import (
	"path"
	"regexp"
)

// AttackRecordPattern matches the names of the files in AttacksFolder that record the results of an attack.
const AttackRecordPattern = `[0-9a-f]{64}\.json`

// MaxAttackRecordBytes is the size limit of such a file. One attack on a million images takes 330 kB.
const MaxAttackRecordBytes = 64 << 20

var attackRecordPath = regexp.MustCompile("^" + AttacksFolder + "/" + AttackRecordPattern + "$")

// AttackRecordPath returns the path in a run of the record whose content has this hexadecimal SHA-256.
// Records therefore never change, and concurrent writers need no lock.
func AttackRecordPath(sha256 string) string { return path.Join(AttacksFolder, sha256+".json") }
