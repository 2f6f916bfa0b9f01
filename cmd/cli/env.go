package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"mp/internal/plain"
	"mp/localcluster"
	"mp/metrics"
)

// Env is what every verb knows about the world outside: where output goes and how much of it is wanted. The fields
// JSON, Quiet and Verbose are final once a verb's RunE is called.
type Env struct {
	Stdout, Stderr io.Writer                        // they escape control characters: see Raw
	Lookup         func(name string) (string, bool) // the process environment
	Args           []string                         // the command line, without the program's name

	JSON    bool // the result is one JSON object on stdout
	Quiet   bool // only results and errors
	Verbose bool

	variables []string // that Settle took options from, with their values
}

func NewEnv(stdout, stderr io.Writer, lookup func(string) (string, bool)) *Env {
	return &Env{Stdout: escaper{stdout}, Stderr: escaper{stderr}, Lookup: lookup}
}

// escaper keeps names from users' files from controlling the terminal. Each write must consist of complete characters.
type escaper struct{ raw io.Writer }

func (w escaper) Write(p []byte) (int, error) {
	if _, err := io.WriteString(w.raw, plain.EscapeLines(string(p))); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Raw returns one of Env's writers without its escaping, for colours and cursor movement. The caller escapes names itself.
func Raw(w io.Writer) io.Writer {
	if e, ok := w.(escaper); ok {
		return e.raw
	}
	return w
}

// Settle fills in the flags of c that the command line leaves out from their MP_* variables. A flag set so counts as
// changed: both stand above a job file.
func (e *Env) Settle(c *cobra.Command) error {
	var first error
	c.Flags().VisitAll(func(f *pflag.Flag) {
		name := VariableOf(f.Name)
		value, ok := e.Lookup(name)
		value = strings.TrimRight(value, "\r\n") // of a file that the variable was made from, such as a mounted secret
		if first != nil || f.Changed || !ok || value == "" || !HasVariable(f) {
			return
		}
		if err := c.Flags().Set(f.Name, value); err != nil {
			first = fmt.Errorf("environment variable %s=%q: %w", name, value, ValueError(f, errors.Unwrap(err)))
		}
		if strings.Contains(f.Name, "token") || strings.Contains(value, "@") { // secrets, also in URLs
			value = "..."
		}
		e.variables = append(e.variables, name+"="+strconv.Quote(value))
	})
	if first == nil && e.Quiet && e.Verbose {
		first = fmt.Errorf("--quiet and --verbose cannot be used together")
	}
	if first == nil {
		first = readTokenFile(c)
	}
	return first
}

// FromEnvironment lists the options that Settle took from the environment; empty: none.
func (e *Env) FromEnvironment() string {
	if len(e.variables) == 0 {
		return ""
	}
	return "options from the environment: " + strings.Join(e.variables, " ")
}

// VariableOf is the environment variable that stands for a flag: batch-size is MP_BATCH_SIZE.
func VariableOf(flag string) string {
	return localcluster.EnvironmentPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// HasVariable tells options from the two flags that ask for a text instead of changing a run.
func HasVariable(f *pflag.Flag) bool { return f.Name != "help" && f.Name != "version" }

// Human is where text for people goes: standard output, or standard error when --json claims standard output, or
// nowhere with --quiet.
func (e *Env) Human() io.Writer {
	switch {
	case e.Quiet:
		return io.Discard
	case e.JSON:
		return e.Stderr
	}
	return e.Stdout
}

// Progress shows how far a piece of work of total things has come; 0 when their number is not known.
func (e *Env) Progress(title string, total int64) *metrics.Progress {
	if total == 1 { // is done before anybody asks
		return metrics.NewProgress(io.Discard, title, total)
	}
	return metrics.NewProgress(e.barOut(), plain.Escape(title), total)
}

// ByteProgress is progress for bytes.
func (e *Env) ByteProgress(title string, total int64) *metrics.Progress {
	return metrics.NewByteProgress(e.barOut(), plain.Escape(title), total)
}

// barOut is where bars go: never where results go, as those may be on their way into a file. A terminal that cannot move its cursor
// stays hidden behind the escaper.
func (e *Env) barOut() io.Writer {
	switch {
	case e.Quiet:
		return io.Discard
	case e.isTerminal(e.Stderr):
		return Raw(e.Stderr)
	}
	return e.Stderr
}

// Console is the sink that shows a run to people. With --quiet only the summary is shown, unless --json prints it.
func (e *Env) Console() *metrics.Console {
	c := metrics.ConsoleConfig{Out: e.Human(), Terminal: e.isTerminal(e.Human()), Color: e.UseColor(e.Human()), Width: e.Width(e.Human())}
	switch {
	case e.Quiet && !e.JSON:
		c.Out, c.Level = e.Stdout, metrics.Quiet
	case e.Verbose:
		c.Level = metrics.Verbose
	}
	if c.Terminal {
		c.Out = Raw(c.Out)
	}
	return metrics.NewConsole(c)
}

// PrintJSON writes a result as one JSON object and a newline on standard output.
func (e *Env) PrintJSON(result any) error {
	enc := json.NewEncoder(e.Stdout)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(result); err != nil {
		return fmt.Errorf("print result as JSON: %w", err)
	}
	return nil
}

// isTerminal says whether w is a terminal that understands cursor movement.
func (e *Env) isTerminal(w io.Writer) bool {
	f, ok := Raw(w).(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		return false
	}
	name, _ := e.Lookup("TERM")
	return name != "dumb"
}

// OnTerminal says whether people read what is written for them as it comes: what is a secret must not get into a file.
func (e *Env) OnTerminal() bool { return e.isTerminal(e.Human()) }

// UseColor says whether text on w may be coloured: on terminals, unless NO_COLOR is set (https://no-color.org).
func (e *Env) UseColor(w io.Writer) bool {
	no, _ := e.Lookup("NO_COLOR")
	return no == "" && e.isTerminal(w)
}

// Width is the number of columns of w; 80 when w is not a terminal.
func (e *Env) Width(w io.Writer) int {
	if f, ok := Raw(w).(*os.File); ok {
		if columns, _, err := term.GetSize(int(f.Fd())); err == nil && columns > 0 {
			return columns
		}
	}
	return 80
}
