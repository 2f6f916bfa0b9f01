package cli

import "fmt"

// UsageError is an error in the command line: an unknown command or flag, wrong arguments, or an
// invalid value.
type UsageError struct {
	Command string // path of the command whose help the message refers to
	Err     error
}

func (u UsageError) Error() string { return fmt.Sprintf("%v; see `%s --help`", u.Err, u.Command) }

func (u UsageError) Unwrap() error { return u.Err }

// RemedyError marks an error whose message ends in commands to paste, so that no suggestion is appended to it.
type RemedyError struct{ Err error }

func (e RemedyError) Error() string { return e.Err.Error() }
func (e RemedyError) Unwrap() error { return e.Err }
