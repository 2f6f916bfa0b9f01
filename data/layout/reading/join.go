package reading

import (
	"fmt"
	"strings"
)

// The keys of a join other than fields.
const (
	NameKey            = "name"     // the file name without its extension
	PositionKey        = "position" // in the containers of a split, from 0
	PositionFromOneKey = "position+1"
)

// Join specifies how the rows of a table refer to images.
type Join struct {
	File   string
	Column string // has the keys; empty: the rows are numbered from 0
	Key    string // the field of the images that the keys equal
}

// ParseJoin parses FILE:COLUMN=KEY, or FILE=position for rows in the order of the images.
func ParseJoin(text string) (Join, error) {
	field, key, _ := strings.Cut(text, "=")
	file, column, _ := strings.Cut(field, ":")
	if file == "" || key == "" || column == "" && key != PositionKey {
		return Join{}, fmt.Errorf("invalid join %q: write FILE:COLUMN=FIELD, such as patients.csv:id=folder2, or FILE=position", text)
	}
	return Join{File: file, Column: column, Key: key}, nil
}

func (j Join) String() string { return strings.TrimSuffix(j.File+":"+j.Column, ":") + "=" + j.Key }
