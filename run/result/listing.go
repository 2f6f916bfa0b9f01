package result

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"mp/internal/badinput"
)

// minIDLength keeps a mistyped word from selecting a record.
const minIDLength = 4

// ShortID returns the part of ID that is displayed.
func (r Record) ShortID() string { return r.ID[:8] }

// Listing is a store as `mp runs results`, Python and the web page show it.
type Listing struct {
	Results  []Listed `json:"results"` // oldest first
	Problems []string `json:"problems"`
}

// Listed is a record in a Listing.
type Listed struct {
	ID      string    `json:"id"`
	Kind    string    `json:"kind"`
	State   State     `json:"state"`
	Time    time.Time `json:"time"`
	Weights string    `json:"weights"`
	Dataset string    `json:"dataset"`
	Lines   []Line    `json:"lines"`
	File    string    `json:"file"`   // with all details, relative to the run
	Sheets  []Picture `json:"sheets"` // likewise relative
}

// List returns the records, except those that a repetition has replaced.
func (s Store) List() Listing {
	listing := Listing{Results: []Listed{}, Problems: []string{}}
	for _, r := range s.Records {
		if r.State == Repeated {
			continue
		}
		listing.Results = append(listing.Results, Listed{
			ID:      r.ShortID(),
			Kind:    r.Kind(),
			State:   r.State,
			Time:    r.Time,
			Weights: r.Weights,
			Dataset: r.Images.Dataset,
			Lines:   r.Summarize(),
			File:    r.File,
			Sheets:  append([]Picture{}, r.Sheets()...),
		})
	}
	for _, err := range s.Problems {
		listing.Problems = append(listing.Problems, err.Error())
	}
	return listing
}

// Find returns the only record whose ID starts with prefix.
func (s Store) Find(prefix string) (Record, error) {
	matches := slices.DeleteFunc(slices.Clone(s.Records), func(r Record) bool { return !strings.HasPrefix(r.ID, prefix) })
	if len(matches) == 0 {
		return Record{}, badinput.New(fmt.Sprintf("the run has no result with the ID %q", prefix))
	}
	isAmbiguous := slices.ContainsFunc(matches, func(r Record) bool { return r.ID != matches[0].ID })
	if isAmbiguous || len(prefix) < minIDLength {
		return Record{}, badinput.New(fmt.Sprintf("the ID %q is too short", prefix))
	}
	return matches[0], nil
}

// Withdraw records that the results with these IDs no longer count. It withdraws all of them or none, and does
// not change s.
func (s Store) Withdraw(ids []string) error {
	var withdrawal Record
	for _, id := range ids {
		r, err := s.Find(id)
		if err != nil {
			return err
		}
		if r.State == Repeated {
			return badinput.New(fmt.Sprintf("a repetition has replaced the result %s: withdraw that instead", id))
		}
		if r.State != Withdrawn {
			withdrawal.Withdraws = append(withdrawal.Withdraws, r.ID)
		}
	}
	if len(withdrawal.Withdraws) == 0 {
		return nil
	}
	return withdrawal.Write(s.dir)
}
