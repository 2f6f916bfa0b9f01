package shell

import (
	"fmt"
	"strings"
)

// The placeholders of a template. Each is a word of its own.
const (
	OneWord   = "{}"    // any value, formatted as by fmt.Sprint
	ManyWords = "{...}" // Flags, or a []string of arguments; may be empty
)

// Command returns a command line that can be pasted into a shell: template, with its placeholders replaced by the quoted values.
//
//	Command("mp attack {} --eps {} {...}", dir, eps, flags)
//
// Every printed mp command that contains a value is built here. The template must be a literal, so that TestPrintedCommandsParse
// in cmd can check it against the command tree. Command panics if the values do not match the placeholders.
func Command(template string, values ...any) string {
	if strings.Count(template, OneWord)+strings.Count(template, ManyWords) != len(values) {
		panic(fmt.Sprintf("shell: %d values for the template %q", len(values), template))
	}

	var words []string
	followsFlag := false
	for word := range strings.FieldsSeq(template) {
		switch {
		case word == ManyWords:
			words = append(words, quoteMany(values[0])...)
			values = values[1:]
		case word == OneWord && followsFlag:
			words = append(words, Quote(fmt.Sprint(values[0])))
			values = values[1:]
		case word == OneWord:
			words = append(words, QuotePath(fmt.Sprint(values[0])))
			values = values[1:]
		default:
			words = append(words, word)
		}
		followsFlag = strings.HasPrefix(word, "-") && !strings.Contains(word, "=")
	}
	return strings.Join(words, " ")
}

func quoteMany(value any) []string {
	if flags, ok := value.(Flags); ok {
		return flags.words
	}
	var words []string
	for _, argument := range value.([]string) {
		words = append(words, QuotePath(argument))
	}
	return words
}

// Flags are the flags of a Command that are chosen at run time. The zero value has none.
type Flags struct{ words []string }

// Add appends a flag, named without its dashes. The value of a boolean flag must be a bool.
func (f *Flags) Add(name string, value any) {
	if _, isBool := value.(bool); isBool {
		f.AddJoined(name, value)
		return
	}
	f.words = append(f.words, "--"+name, Quote(fmt.Sprint(value)))
}

// AddJoined appends --name=value, the only form for a flag whose value is optional.
func (f *Flags) AddJoined(name string, value any) {
	f.words = append(f.words, "--"+name+"="+Quote(fmt.Sprint(value)))
}

// String returns the quoted flags.
func (f Flags) String() string { return strings.Join(f.words, " ") }
