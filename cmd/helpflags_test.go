package cmd

import (
	"io"
	"os"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/cmd/cli"
	"mp/test/cmdtest"
)

// defaultPattern matches usage text that describes the behavior of an unset flag, for flags whose
// default pflag does not show.
const defaultPattern = `\b(empty: |default: |needed\b|required\b|unless given\b)`

// unitPattern matches the units of numeric flags.
const unitPattern = `(?i)\b(images?|epochs?|steps?|updates?|pixels?|shares?|part|workers?|threads?|seconds?|minutes|times?|often|classes|GPU|GiB|MB|Mbit|bytes|cores?|` +
	`norm|rate|alpha|weight|pull|radii|deviation|start of|seed|masks|samples|copies|points|pictures|tries|queries|sequences|measurements?|processes|connections|goroutines|` +
	`coordinators|checkpoints|stories|sums|norms|shards|number|process's own|fraction|factor|coefficient|probability|levels|gigabytes|noise|multiplier|as many as)\b`

// The help of every flag states its default, its unit and its environment variable.
func TestFlagHelpHasDefaultUnitAndEnvVar(t *testing.T) {
	unit, describesDefault := regexp.MustCompile(unitPattern), regexp.MustCompile(defaultPattern)
	root := NewRoot(cli.NewEnv(io.Discard, io.Discard, os.LookupEnv))
	flags := 0
	var visit func(c *cobra.Command)
	visit = func(c *cobra.Command) {
		help := strings.Join(strings.Fields(runHelp(t, c, "--help")), " ")
		check := func(f *pflag.Flag) {
			if !cli.HasEnvVar(f) || f.Hidden {
				return
			}
			flags++
			name := c.CommandPath() + " --" + f.Name
			if !strings.Contains(help, "["+cli.EnvVarName(f.Name)+"]") {
				t.Errorf("%s: the help does not name %s", name, cli.EnvVarName(f.Name))
			}
			word, text := pflag.UnquoteUsage(f)
			if strings.Contains(word, " ") {
				t.Errorf("%s: its value is called %q: remove the backquotes from its usage text", name, word)
			}
			kind := f.Value.Type()
			if f.DefValue == "" || f.DefValue == "[]" {
				if !describesDefault.MatchString(text) {
					t.Errorf("%s: %q does not state the default", name, text)
				}
			} else if kind != "bool" && !strings.Contains(help, "(default ") {
				t.Errorf("%s: the help shows no default", name)
			}
			isNumeric := strings.HasPrefix(kind, "int") || strings.HasPrefix(kind, "uint") || strings.HasPrefix(kind, "float")
			if isNumeric && !unit.MatchString(text) {
				t.Errorf("%s: %q does not state the unit", name, text)
			}
		}
		c.LocalNonPersistentFlags().VisitAll(check)
		if c == root {
			c.PersistentFlags().VisitAll(check)
		}
		for _, child := range c.Commands() {
			visit(child)
		}
	}
	visit(root)
	if flags < 200 {
		t.Errorf("checked only %d flags", flags)
	}
}

func TestZeroDefaultsAreShown(t *testing.T) {
	for _, c := range []struct{ args, want string }{{"train", "[MP_WORKERS] (default 0)"}, {"evaluate", "[MP_THREADS] (default 0)"}, {"train", "[MP_EPOCHS] (default 12)"}} {
		_, stdout, _ := cmdtest.Run("help", c.args)
		if help := strings.Join(strings.Fields(stdout), " "); !strings.Contains(help, c.want) || strings.Contains(help, "(default 0) (default") {
			t.Errorf("mp help %s: want %q once in\n%s", c.args, c.want, help)
		}
	}
}

// runHelp returns what a command prints for -h or --help.
func runHelp(t *testing.T, c *cobra.Command, flag string) string {
	t.Helper()
	code, stdout, stderr := cmdtest.Run(append(strings.Fields(c.CommandPath())[1:], flag)...)
	if code != 0 || stderr != "" {
		t.Fatalf("%s %s: exit code %d, %s", c.CommandPath(), flag, code, stderr)
	}
	return stdout
}

func TestShortHelpFitsAndFullHelpIsComplete(t *testing.T) {
	root := NewRoot(cli.NewEnv(io.Discard, io.Discard, os.LookupEnv))
	listed := func(help, flag string) int {
		return len(regexp.MustCompile(`(?m)^  (-., |    )--`+flag+` `).FindAllString(help, -1))
	}
	unused := commonFlags()
	for queue := []*cobra.Command{root}; len(queue) > 0; queue = append(queue[1:], queue[0].Commands()...) {
		c, path := queue[0], queue[0].CommandPath()
		short, full := runHelp(t, c, "-h"), runHelp(t, c, "--help")
		rows := 0 // on a terminal of 80 columns, which wraps longer lines
		for line := range strings.Lines(short) {
			rows += max(1, (utf8.RuneCountInString(line)+78)/80)
		}
		if rows > 50 || !strings.Contains(short, "`"+path+" --help`") {
			t.Errorf("%s -h takes %d rows, or does not point to --help:\n%s", path, rows, short)
		}
		// recipes is also a help topic
		if _, byName, _ := cmdtest.Run(append([]string{"help"}, strings.Fields(path)[1:]...)...); byName != full && path != "mp recipes" {
			t.Errorf("help %s differs from --help:\n%s", path, byName)
		}
		c.Flags().VisitAll(func(f *pflag.Flag) {
			if n := listed(full, f.Name); n != 1 && !f.Hidden {
				t.Errorf("%s --help lists --%s %d times", path, f.Name, n)
			}
		})
		name := strings.TrimPrefix(path, "mp ")
		for flag := range strings.FieldsSeq(unused[name]) {
			if listed(short, flag) != 1 {
				t.Errorf("%s -h does not list --%s", path, flag)
			}
		}
		common, others := splitFlags(c)
		isTruncated := len(common) == maxShortFlags && len(others) > 0 && unused[name] == ""
		if len(common) > maxShortFlags || isTruncated {
			t.Errorf("%s: list at most %d flags in commonFlags", path, maxShortFlags)
		}
		delete(unused, name)
		for _, example := range findDocCommands(path, strings.ReplaceAll("\n"+c.Example, "\n", "\n  ")) {
			if err := example.parse(); err != nil {
				t.Errorf("example %s: %v", example.location, err)
			}
		}
	}
	if len(unused) > 0 {
		t.Errorf("commonFlags lists unknown commands: %v", unused)
	}
}

func TestTyposGetSuggestions(t *testing.T) {
	for line, want := range map[string]string{
		"trian photos --epochs 3":          `unknown command "trian" (did you mean "train"?)`,
		"eval":                             `(did you mean "evaluate"?)`,
		"synth":                            `(did you mean "data synth"?)`,
		"token revok":                      `(did you mean "revoke"?)`,
		"help instal":                      `(did you mean "install"?)`,
		"train photos --epoch 3":           "unknown flag: --epoch (did you mean --epochs?)",
		"train photos -epochs=3":           "(did you mean --epochs?)",
		"train photos --batch_size 3":      "(did you mean --batch-size?)",
		"train photos --learning-rate 0.1": "(did you mean --lr?)",
		"predict a.png --verbsoe":          "(did you mean --verbose?)",
		"train photos --epochs many":       `mp train: --epochs "many": expected an integer;`,
		"train photos --workers 1.5":       `mp train: --workers "1.5": must be an integer;`,
		"train photos --stop-after 5":      `--stop-after "5": expected a duration with a unit`,
	} {
		if code, _, stderr := cmdtest.Run(strings.Fields(line)...); code != 64 || !strings.Contains(stderr, want) {
			t.Errorf("mp %s: exit code %d, %q; want 64 and %q", line, code, stderr, want)
		}
	}
}
