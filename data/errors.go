package data

import (
	"fmt"

	"mp/internal/badinput"
)

// ErrData marks, for errors.Is, every error of the data packages that the same command would give again: a missing folder or
// list, a line that cannot be read, a label out of range, an image that is no 128x128 JPEG, a damaged or foreign pack, an
// archive that is unsafe to unpack. Errors without it, such as a full disk or a lost connection, may be worth a retry.
var ErrData = badinput.New("bad data")

// dataError is an error that is ErrData without saying so in its text.
type dataError struct{ error }

func (e dataError) Unwrap() []error { return []error{e.error, ErrData} }

// Errorf is fmt.Errorf for errors that are ErrData.
func Errorf(format string, args ...any) error {
	return dataError{fmt.Errorf(format, args...)}
}
