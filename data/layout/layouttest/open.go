package layouttest

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"mp/data"
	"mp/data/layout"
	"mp/data/layout/filetree"
	"mp/data/layout/propose"
	"mp/data/layout/reading"
)

// MustOpen opens a dataset without flags other than --val-split.
func MustOpen(t testing.TB, dir string, valSplit string) *layout.Root {
	t.Helper()
	r, err := layout.Open(t.Context(), dir, reading.Options{ValSplit: valSplit})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// LabeledNames returns "class: name" for each image of a split, and checks that its file exists.
func LabeledNames(t testing.TB, r *layout.Root, split data.Split) []string {
	t.Helper()
	entries, err := r.Entries(split)
	if err != nil {
		t.Fatal(err)
	}

	var all []string
	for _, e := range entries {
		class := "?"
		if e.Label >= 0 {
			class = r.Classes()[e.Label]
		}
		if !filetree.IsFile(r.Path(e.Name)) {
			t.Errorf("no file %s", r.Path(e.Name))
		}
		all = append(all, class+": "+e.Name)
	}
	return all
}

func WantStrings(t testing.TB, what string, got []string, want ...string) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got\n%s\nwant\n%s", what, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// DescribeCounts returns the classes and the sizes of the splits that a dataset defines.
func DescribeCounts(r *layout.Root) string {
	train, _ := r.Entries(data.Train)
	val, _ := r.Entries(data.Val)
	if !r.HasValidation() {
		return fmt.Sprint(r.Classes(), len(train)+len(val))
	}
	return fmt.Sprint(r.Classes(), len(train), len(val))
}

// OpenWithAnswers requires one question for each answer, which must be among its alternatives.
func OpenWithAnswers(t *testing.T, dir string, answers ...string) *layout.Root {
	t.Helper()
	var choices reading.Choices
	for _, answer := range answers {
		o := reading.Options{Choices: choices}
		_, err := layout.Open(t.Context(), dir, o)
		question, ok := errors.AsType[*reading.AmbiguityError](err)
		if !ok || !layout.NeedsChoices(err) {
			t.Fatalf("got %v, want a question that suggests %s", err, answer)
		}

		isAnswer := func(a reading.Alternative) bool { return a.String() == answer }
		if !slices.ContainsFunc(question.Alternatives, isAnswer) {
			propose.CompleteQuestion(t.Context(), dir, o, err)
		}
		i := slices.IndexFunc(question.Alternatives, isAnswer)
		if i < 0 || !strings.Contains(err.Error(), answer) {
			t.Fatalf("%v\ndoes not suggest %s", err, answer)
		}
		choices = choices.With(question.Alternatives[i].Flags...)
	}

	r, err := layout.Open(t.Context(), dir, reading.Options{Choices: choices})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// OpenWithOutcome returns the dataset whose DescribeCounts is want. If there is a question, one of its answers must give it.
func OpenWithOutcome(t *testing.T, dir, want string) *layout.Root {
	t.Helper()
	r, stop := layout.Open(t.Context(), dir, reading.Options{})
	if stop == nil {
		if got := DescribeCounts(r); got != want {
			t.Fatalf("got %s without a question, want %s", got, want)
		}
		return r
	}

	propose.CompleteQuestion(t.Context(), dir, reading.Options{}, stop)
	question, ok := errors.AsType[*reading.AmbiguityError](stop)
	if !ok {
		t.Fatalf("got %v, want a question", stop)
	}

	for _, a := range question.Alternatives {
		r, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{}.With(a.Flags...), Description: a.Keys})
		if err == nil && DescribeCounts(r) == want {
			return r
		}
	}
	t.Fatalf("%v\nhas no answer that gives %s", stop, want)
	return nil
}
