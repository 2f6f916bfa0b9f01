package cmd

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/docs"
	"mp/test/cmdtest"
)

// docCommand is an invocation of mp in the documentation.
type docCommand struct {
	location string
	args     []string
	inline   bool // within a sentence, where arguments may be omitted
}

// Patterns in code blocks. A remark follows # or at least three spaces.
const (
	remark       = `\s{3,}\S.*$|\s+#.*$`
	substitution = `<\(([^)]*)\)|\$\(([^)]*)\)`
)

// findDocCommands returns every invocation of mp in a page's code blocks and inline code.
func findDocCommands(name, page string) []docCommand {
	var all []docCommand
	add := func(line int, text string, inline bool) {
		for _, m := range regexp.MustCompile(substitution).FindAllStringSubmatch(text, -1) {
			text += " && " + m[1] + m[2]
		}
		for _, part := range regexp.MustCompile(`&&|\|| > | {3,}`).Split(text, -1) {
			words := strings.Fields(strings.TrimSuffix(strings.TrimPrefix(part, "$ "), " &"))
			for len(words) > 0 && regexp.MustCompile(`^[A-Z_]+=`).MatchString(words[0]) {
				words = words[1:]
			}
			if len(words) > 1 && (words[0] == "mp" || words[0] == "./mp") {
				for i, w := range words {
					words[i] = strings.Trim(w, `"'`)
				}
				all = append(all, docCommand{fmt.Sprintf("%s:%d", name, line), words[1:], inline})
			}
		}
	}
	for i, line := range strings.Split(page, "\n") {
		if strings.HasPrefix(line, "    ") {
			text := regexp.MustCompile(`\s+#.*$`).ReplaceAllString(line, "")
			for one := range strings.SplitSeq(text, "&&") {
				add(i+1, regexp.MustCompile(remark).ReplaceAllString(strings.TrimSpace(one), ""), false)
			}
			continue
		}
		for _, m := range regexp.MustCompile(codeSpanPattern).FindAllStringSubmatch(line, -1) {
			add(i+1, m[1], true)
		}
	}
	return all
}

// parse validates the invocation against the real command tree without running it: the command, its
// flags, their values and the number of arguments.
func (c docCommand) parse() error {
	root := NewRoot(cli.NewEnv(io.Discard, io.Discard, func(string) (string, bool) { return "", false }))
	target, rest, err := root.Find(c.args)
	if err != nil {
		return err
	}
	if target == root {
		return fmt.Errorf("unknown command %q", c.args[0])
	}
	if target.Name() == "help" {
		return checkHelpTarget(root, rest)
	}
	target.InitDefaultHelpFlag()
	if c.inline {
		return checkFlagsExist(target, rest)
	}
	if err := target.ParseFlags(rest); err != nil {
		return err
	}
	if help, err := target.Flags().GetBool("help"); err == nil && help {
		return nil
	}
	return target.ValidateArgs(target.Flags().Args())
}

// checkFlagsExist checks flag names but not their values.
func checkFlagsExist(target *cobra.Command, words []string) error {
	for _, w := range words {
		name, long := strings.CutPrefix(w, "--")
		name, _, _ = strings.Cut(name, "=")
		if long && target.Flags().Lookup(name) == nil && target.InheritedFlags().Lookup(name) == nil {
			return fmt.Errorf("unknown flag: --%s", name)
		}
	}
	return nil
}

// checkHelpTarget checks that words name a help topic or a command.
func checkHelpTarget(root *cobra.Command, words []string) error {
	if _, ok := findTopic(strings.Join(words, " ")); ok {
		return nil
	}
	if len(words) == 0 || words[0] == "TOPIC" {
		return nil
	}
	if found, rest, err := root.Find(words); err != nil || len(rest) > 0 || found == root {
		return fmt.Errorf("no help for %q", words)
	}
	return nil
}

// Every command in docs/ and README.md is valid.
func TestDocCommandsParse(t *testing.T) {
	pages := map[string]string{}
	files, err := docs.Pages.ReadDir(".")
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		text, err := docs.Pages.ReadFile(f.Name())
		if err != nil {
			t.Fatal(err)
		}
		pages["docs/"+f.Name()] = string(text)
	}
	readme, err := os.ReadFile("../README.md")
	if err != nil {
		t.Fatal(err)
	}
	pages["README.md"] = string(readme)
	for name, page := range pages {
		commands := findDocCommands(name, page)
		if least := map[string]int{"docs/course.md": 25, "docs/cluster.md": 20, "docs/quickstart.md": 8, "README.md": 10}[name]; len(commands) < least {
			t.Errorf("%s: found %d commands, want at least %d", name, len(commands), least)
		}
		for _, c := range commands {
			if c.args[0] == "COMMAND" || c.args[0] == "--help" || strings.Contains(strings.Join(c.args, " "), "...") {
				continue // a placeholder or an abbreviated command
			}
			if err := c.parse(); err != nil {
				t.Errorf("%s: mp %s: %v", c.location, strings.Join(c.args, " "), err)
			}
		}
	}
}

// The check of TestDocCommandsParse detects invalid commands.
func TestInvalidDocCommandsAreDetected(t *testing.T) {
	page := "    mp trian x      wrong\n    mp train x --epoch 3 && mp jobs show 1 --ledger    # the first is wrong\n`mp evaluate` is fine, `mp evaluate x --mirrored` is not\n" +
		"    MP_SEED=1 mp train x --epochs many\n    source <(mp completion bash)\n    source <(mp complete bash)\n    mp attack\n    mp help courses\n    mp help course\n    $ mp evalute x\n    mp worker --gpu 0 &\n"
	var wrong []string
	for _, c := range findDocCommands("p", page) {
		if c.parse() != nil {
			wrong = append(wrong, c.location)
		}
	}
	if got := strings.Join(wrong, " "); got != "p:1 p:2 p:3 p:4 p:6 p:7 p:8 p:10" {
		t.Errorf("found %s", got)
	}
}

// headingAnchor returns the fragment that GitHub gives a heading.
func headingAnchor(heading string) string {
	return strings.ReplaceAll(regexp.MustCompile(`[^\w -]`).ReplaceAllString(strings.ToLower(heading), ""), " ", "-")
}

// checkLink checks that the file and the heading of a relative link in the file from exist.
func checkLink(from, link string) error {
	path, anchor, _ := strings.Cut(link, "#")
	to := from
	if path != "" {
		to = filepath.Join(filepath.Dir(from), path)
	}
	text, err := os.ReadFile(to)
	if err != nil || anchor == "" {
		return err
	}
	for _, m := range regexp.MustCompile(`(?m)^#+ (.*)$`).FindAllSubmatch(text, -1) {
		if headingAnchor(string(m[1])) == anchor {
			return nil
		}
	}
	return fmt.Errorf("%s has no heading #%s", to, anchor)
}

// Relative links point to existing files and headings.
func TestDocLinksResolve(t *testing.T) {
	for _, pattern := range []string{"../*.md", "../*/*.md", "../*/*/*.md"} {
		files, err := filepath.Glob(pattern)
		if err != nil || len(files) == 0 {
			t.Fatal(pattern, err)
		}
		for _, f := range files {
			text, err := os.ReadFile(f)
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range regexp.MustCompile(linkPattern).FindAllStringSubmatch(string(text), -1) {
				if strings.Contains(m[2], "://") {
					continue
				}
				if err := checkLink(f, m[2]); err != nil {
					t.Errorf("%s: %v", f, err)
				}
			}
		}
	}
}

// A page's file name, title and help topic agree, and the aliases print the same page.
func TestPagesAreTopics(t *testing.T) {
	files, err := docs.Pages.ReadDir(".")
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		name := strings.TrimSuffix(f.Name(), ".md")
		_, stdout, stderr := cmdtest.Run("help", name)
		if title, _, _ := strings.Cut(stdout, "\n"); headingAnchor(title) != name {
			t.Errorf("mp help %s has the title %q: %s", name, title, stderr)
		}
	}
}

func TestHelpPrintsPages(t *testing.T) {
	for _, topic := range topics() {
		code, stdout, stderr := cmdtest.Run("help", topic.name)
		hasMarkup := strings.ContainsAny(stdout, "`\x1b") || strings.Contains(stdout, "**") || strings.Contains(stdout, "<!--")
		if code != 0 || stderr != "" || len(stdout) < 500 || hasMarkup {
			t.Errorf("mp help %s: exited with %d, %q:\n%s", topic.name, code, stderr, stdout)
		}
		for line := range strings.SplitSeq(stdout, "\n") {
			if !strings.HasPrefix(line, "    ") && len([]rune(line)) > 100 {
				t.Errorf("mp help %s: a line of %d columns: %s", topic.name, len([]rune(line)), line)
			}
		}
	}
	if _, stdout, _ := cmdtest.Run("help", "troubleshooting"); !strings.HasPrefix(stdout, "Troubleshooting\n") || !strings.Contains(stdout, "85 ") || strings.Contains(stdout, "Three coordinators") {
		t.Errorf("mp help troubleshooting prints\n%s", stdout)
	}
	if _, stdout, _ := cmdtest.Run("--help"); !regexp.MustCompile(`(?s)Guides\n.* course +The MiniPlaces course.*Operate\n`).MatchString(stdout) {
		t.Errorf("the help does not list its pages:\n%s", stdout)
	}
	if _, stdout, _ := cmdtest.Run("__complete", "help", "co"); !strings.Contains(stdout, "course\t") {
		t.Errorf("completion of help: got %q", stdout)
	}
}

func TestRenderMarkdown(t *testing.T) {
	r := markdownRenderer{width: 40, color: true}
	got := r.render("# Title\n\nA **strong** word, `code` and a [link](x.md) that is longer than one line.\n\n- a point\n  that goes on for more than one line of it\n- another\n\n" +
		"    mp train x    # why\n\n| a | b |\n|---|---|\n| `c` | d e f g h i j k l m n o p q r s t u v w x y z |\n![A picture](step.svg)\n")
	want := "\x1b[1mTitle\x1b[0m\n\nA strong word, code and a link that is\nlonger than one line.\n\n- a point that goes on for more than one\n  line of it\n- another\n\n" +
		"    mp train x\x1b[2m    # why\x1b[0m\n\na  b\nc  d e f g h i j k l m n o p q r s t u v\n   w x y z\n(image: docs/step.svg)\n"
	if got != want {
		t.Errorf("got\n%q\nwant\n%q", got, want)
	}
}

func TestManualPages(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "man1")
	code, stdout, stderr := cmdtest.Run("man", dir)
	if code != 0 || !strings.Contains(stdout, "pages in "+dir) {
		t.Fatalf("exited with %d, %q, %q", code, stdout, stderr)
	}
	text, err := os.ReadFile(filepath.Join(dir, "mp-train.1"))
	if err != nil {
		t.Fatal(err)
	}
	page := strings.ReplaceAll(string(text), `\`, "")
	for _, want := range []string{".TH", "mp-train - Train a model on this machine", "--batch-size", "[MP_BATCH_SIZE]", "[MP_WORKERS]"} {
		if !strings.Contains(page, want) {
			t.Errorf("no %q in\n%s", want, page)
		}
	}
	for _, entry := range commands() {
		c := entry.newCommand(cli.NewEnv(io.Discard, io.Discard, os.LookupEnv))
		if _, err := os.Stat(filepath.Join(dir, "mp-"+c.Name()+".1")); err != nil {
			t.Error(err)
		}
	}
}

// The messages that troubleshooting.md explains occur in the source.
func TestDocumentedErrorMessagesExist(t *testing.T) {
	var source strings.Builder
	for _, pattern := range []string{
		"*.go", "*/*.go", "../coordinator/*.go", "../coordinator/*/*.go", "../worker/*.go",
		"../worker/*/*.go", "../app/admin/*/*.go", "../protocol/*/*.go", "../app/localcluster/*.go", "../internal/process/*.go",
		"../internal/exitcode/*.go", "../ops/*.go", "../python/mp_trainer/*.py", "../python/mp_trainer/*/*.py",
		"../app/bench/*.go", "../app/doctor/*.go", "../app/drill/*.go", "../app/faultcluster/*.go", "../app/verify/*.go",
	} {
		files, err := filepath.Glob(pattern)
		if err != nil || len(files) == 0 {
			t.Fatal(pattern, err)
		}
		for _, f := range files {
			if strings.HasSuffix(f, "_test.go") {
				continue
			}
			text, err := os.ReadFile(f)
			if err != nil {
				t.Fatal(err)
			}
			source.Write(text)
		}
	}
	code := strings.ToLower(source.String())
	page, err := docs.Pages.ReadFile("troubleshooting.md")
	if err != nil {
		t.Fatal(err)
	}
	words, inTable := 0, false
	for line := range strings.SplitSeq(string(page), "\n") {
		cells := strings.Split(line, "|")
		if len(cells) < 4 {
			inTable = false
			continue
		}
		first := strings.TrimSpace(cells[1])
		switch {
		case first == "message":
			inTable = true
		case inTable && strings.Trim(first, "-") != "":
			// A cell lists messages, in which three dots stand for a value.
			for _, word := range regexp.MustCompile(`, | ?\.\.\. `).Split(first, -1) {
				words++
				if !strings.Contains(code, strings.ToLower(word)) {
					t.Errorf("no source file contains %q", word)
				}
			}
		}
	}
	if words < 15 {
		t.Errorf("found only %d messages", words)
	}
}
