package mppb

import "strings"

// Name returns s as one of jobstate.Stored, or as its number if it is invalid.
func (s Job_State) Name() string { return strings.ToLower(s.String()) }

// JobStateOf is the inverse of Name. It returns the zero value for any name outside jobstate.Stored.
func JobStateOf(name string) Job_State { return Job_State(Job_State_value[strings.ToUpper(name)]) }
