package rundir

import (
	"path"
	"regexp"
	"strings"
)

// ResultPattern matches the names of the records and pictures in ResultsFolder. Each is named by the SHA-256 of
// its content, so it never changes, and concurrent writers need no lock.
const ResultPattern = `[0-9a-f]{64}\.(json|png)`

// MaxResultBytes is the size limit of such a file. The record of an attack on a million images takes 330 kB.
const MaxResultBytes = 64 << 20

// ResultEventsFolder has TensorBoard's view of the results. It is derived from them, so it is not copied.
const ResultEventsFolder = TensorBoardFolder + "/results"

// ResultEventsPattern matches the names of the files in its subfolders.
const ResultEventsPattern = `events\.out\.tfevents\.\d+\.result`

var resultPath = regexp.MustCompile("^(" + ResultsFolder + "|" + AttacksFolder + ")/" + ResultPattern + "$")

// RecordPath returns the path in a run of the record whose content has this hexadecimal SHA-256.
func RecordPath(sha256 string) string { return path.Join(ResultsFolder, sha256+".json") }

// PicturePath is RecordPath for a picture.
func PicturePath(sha256 string) string { return path.Join(ResultsFolder, sha256+".png") }

// ResultSHA256 returns the checksum that the record or picture at p must have.
func ResultSHA256(p string) string { return strings.TrimSuffix(path.Base(p), path.Ext(p)) }
