package job

import (
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"
	"unicode"
)

// copy copies the option's value from one job to another.
func (o Option) copy(to *Spec, from Spec) {
	reflect.ValueOf(o.Field(to)).Elem().Set(reflect.ValueOf(o.Field(&from)).Elem())
}

// IsZero reports whether the option has its type's zero value in s.
func (o Option) IsZero(s Spec) bool { return reflect.ValueOf(o.Field(&s)).Elem().IsZero() }

// Value formats the option's value in s as on a command line.
func (o Option) Value(s Spec) string { return o.valueIn(&s) }

// ListValues returns the Value of each option in s by name, without the options that are zero and that isOmitted selects.
// It also omits those with the trait DescribesInput, by which runs must not be compared.
func (s Spec) ListValues(isOmitted func(Option) bool) map[string]string {
	values := make(map[string]string, len(Options()))
	for _, o := range Options() {
		if o.Has(DescribesInput) {
			continue
		}
		if !reflect.ValueOf(o.Field(&s)).Elem().IsZero() || !isOmitted(o) {
			values[o.Name] = o.valueIn(&s)
		}
	}
	return values
}

// valueIn is Value without a copy of the job, for loops over all options.
func (o Option) valueIn(s *Spec) string {
	switch p := o.Field(s).(type) {
	case *string:
		return *p
	case *int:
		return strconv.Itoa(*p)
	case *uint64:
		return strconv.FormatUint(*p, 10)
	case *float64:
		return strconv.FormatFloat(*p, 'g', -1, 64)
	case *bool:
		return strconv.FormatBool(*p)
	default:
		panic(fmt.Sprintf("job: option %s has a field of unknown type %T", o.Name, p))
	}
}

// Override is Set for a source of options that follows others. Hyperparameters that it does not name keep their values.
func (o Option) Override(s *Spec, text string) error {
	if o.Name == "hyperparameters" {
		text = MergeHyperparameters(s.Hyperparameters, text)
	}
	return o.Set(s, text)
}

// Set parses text into the option's field of s. It rejects values that are not among Choices or do not fit the
// field's type. Spec.Validate checks everything else. Changing the model also resets s.Graph, the graph of an
// exported network, and s.Channels.
func (o Option) Set(s *Spec, text string) error {
	text = strings.TrimSpace(text)
	switch p := o.Field(s).(type) {
	case *string:
		switch o.Name {
		case "device":
			text = CanonicalDevice(text)
		case "checkpoint-interval":
			text = CanonicalDuration(text)
		case "extra-data":
			text = canonicalPaths(text)
		case "freeze":
			if text == freezeNone {
				text = ""
			}
		}

		if !o.allows(text) {
			if near := TimmName(text); o.Name == "model" && near != "" {
				return fmt.Errorf("model %q is not built in (did you mean --model %s, which is pretrained?)", text, near)
			}
			return fmt.Errorf("%s %q: must be one of %s", o.Name, text, o.describeChoices())
		}
		if o.Name == "model" && text != s.Model { // the graph belongs to the previous model
			s.Graph = ""
			s.Channels = 3
		}
		*p = text
	case *int:
		v, err := strconv.ParseInt(text, 10, 32)
		if err != nil {
			return fmt.Errorf("%s %q: expected an integer", o.Name, text)
		}
		*p = int(v)
	case *uint64:
		// 0x10 is 16, but 010 is 10, as for all other options.
		base := 0
		if len(text) > 1 && text[0] == '0' && unicode.IsDigit(rune(text[1])) {
			base = 10
		}
		v, err := strconv.ParseUint(text, base, 64)
		if err != nil {
			return fmt.Errorf("%s %q: expected a non-negative integer", o.Name, text)
		}
		*p = v
	case *float64:
		v, err := strconv.ParseFloat(text, 64)
		if err != nil || math.IsNaN(v) || math.IsInf(v, 0) {
			return fmt.Errorf("%s %q: expected a finite number", o.Name, text)
		}
		*p = v
	case *bool:
		v, err := strconv.ParseBool(text)
		if err != nil {
			return fmt.Errorf("%s %q: expected true or false", o.Name, text)
		}
		*p = v
	default:
		panic(fmt.Sprintf("job: option %s has a field of unknown type %T", o.Name, p))
	}
	return nil
}
