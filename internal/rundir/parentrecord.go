package rundir

import (
	"crypto/sha256"
	"fmt"
	"path"
	"regexp"
)

// ParentRecordPattern matches the name of the file in InputsFolder that describes the runs from which a run descends.
const ParentRecordPattern = `parent-[0-9a-f]{12}\.json`

var parentRecordPath = regexp.MustCompile("^" + InputsFolder + "/" + ParentRecordPattern + "$")

// ParentRecordPath returns the path in a run of the record with this content.
func ParentRecordPath(content []byte) string {
	return path.Join(InputsFolder, fmt.Sprintf("parent-%.6x.json", sha256.Sum256(content)))
}

// IsParentRecord reports whether p is a result of ParentRecordPath.
func IsParentRecord(p string) bool { return parentRecordPath.MatchString(p) }

// DescribesParent reports whether p is a parent record, or the manifest of an input, which stands in for a missing one.
func DescribesParent(p string) bool {
	isInputManifest := KindOf(p) == Input && path.Base(p) == ManifestFile
	return isInputManifest || IsParentRecord(p)
}
