package cmd

import (
	"image/png"
	"io"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
	"weak"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/cmd/cli"
	"mp/data/datatest"
	"mp/test/cmdtest"
)

// forEachFlag calls visit for every visible flag of every command, each with a value that is not set yet.
func forEachFlag(visit func(c *cobra.Command, f *pflag.Flag, name string)) {
	for _, c := range listCommands() {
		c.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) {
			if !f.Hidden {
				visit(c, f, c.CommandPath()+" --"+f.Name)
			}
		})
	}
}

func TestNoRepeatedInputIsDropped(t *testing.T) {
	isList := regexp.MustCompile(`comma-separated|repeat the flag|separated by commas`)
	// These describe one cluster, one set of labels, and one threat model. A later value replaces the whole description.
	scalars := []string{"coordinator", "label-column", "norm"}
	added, replaced := 0, 0
	forEachFlag(func(_ *cobra.Command, f *pflag.Flag, name string) {
		kind := f.Value.Type()
		if !strings.HasPrefix(kind, "string") || f.Value.Set("first") != nil {
			return // only flags that take any text can name an input
		}
		err := f.Value.Set("second")
		_, isSlice := f.Value.(pflag.SliceValue)
		keepsBoth := strings.Contains(f.Value.String(), "first") && strings.Contains(f.Value.String(), "second")
		switch {
		case isSlice || cli.ListSeparators()[f.Name] != "" || isList.MatchString(f.Usage) && !slices.Contains(scalars, f.Name):
			added++
			if !keepsBoth {
				t.Errorf("%s is a list, but repeating it gives %q, %v", name, f.Value, err)
			}
		case slices.Contains(cli.SingleInputs(), f.Name):
			replaced++
			if err != nil || f.Value.String() != "second" {
				t.Errorf("%s names one input, but repeating it gives %q, %v", name, f.Value, err)
			}
		case err != nil || keepsBoth || !strings.HasSuffix(f.Value.String(), "second"):
			t.Errorf("%s is a scalar, but repeating it gives %q, %v", name, f.Value, err)
		}
	})
	if added < 25 || replaced < 20 {
		t.Errorf("checked only %d lists and %d single inputs", added, replaced)
	}
	_, _, warning := cmdtest.Run("report", "--data", "a", "--data", "b")
	cmdtest.WantAll(t, warning, `warning: --data was given twice: using "b" instead of "a"`)
	for line, want := range map[string]string{
		"train --init a --init b":                 `warning: --init was given twice: using "b" instead of "a"`,
		"train --labels a --labels b --labels a":  `warning: --labels was given twice: using "a" instead of "b"`,
		"train --val-data a --val-data b":         `warning: --val-data was given twice: using "b" instead of "a"`,
		"train --freeze a --freeze b":             "note: --freeze was repeated: using all values; --freeze= discards the earlier ones",
		"coordinator --peers a=x,b=y --peers b=z": `warning: --peers was given twice: using "b=z" instead of "a=x,b=y"`,
	} {
		if code, _, stderr := cmdtest.Run(strings.Fields(line + " -h")...); code != 0 || !strings.Contains(stderr, want) {
			t.Errorf("mp %s: exit code %d, %q; want 0 and %q", line, code, stderr, want)
		}
	}
}

func TestEveryDurationTakesDaysAndEveryDeviceTakesCUDA(t *testing.T) {
	durations, devices := 0, 0
	forEachFlag(func(_ *cobra.Command, f *pflag.Flag, name string) {
		switch {
		case f.Value.Type() == "duration" || f.Name == "checkpoint-interval":
			durations++
			for text, want := range map[string]time.Duration{"7d": 168 * time.Hour, "1d12h30m": 36*time.Hour + 30*time.Minute, "0.5d": 12 * time.Hour, "90s": 90 * time.Second} {
				err := f.Value.Set(text)
				if got, _ := time.ParseDuration(f.Value.String()); err != nil || got != want {
					t.Errorf("%s %s: got %s, %v", name, text, f.Value, err)
				}
			}
		case strings.Contains(f.Usage, "GPU index") && f.Value.Type() != "bool":
			devices++
			for text, want := range map[string]string{"cuda": "0", "cuda:1": "1", "2": "2"} {
				if err := f.Value.Set(text); err != nil || f.Value.String() != want {
					t.Errorf("%s %s: got %s, %v", name, text, f.Value, err)
				}
			}
		}
	})
	if durations < 20 || devices < 10 {
		t.Errorf("checked only %d durations and %d devices", durations, devices)
	}
}

// complete returns what a shell is offered for the last word, and cobra's directive.
func complete(t *testing.T, words ...string) (offers []string, directive string) {
	t.Helper()
	var out strings.Builder
	e := cli.NewEnv(&out, io.Discard, noEnv)
	e.Args = append([]string{cobra.ShellCompNoDescRequestCmd}, words...)
	root := NewRoot(e)
	root.SetArgs(e.Args)
	if err := root.Execute(); err != nil {
		t.Fatal(err)
	}
	lines := strings.Fields(out.String())
	return lines[:len(lines)-1], lines[len(lines)-1]
}

// The tests of random sequences run tens of thousands of commands in one process.
func TestFinishedCommandIsFreed(t *testing.T) {
	e := cli.NewEnv(io.Discard, io.Discard, noEnv)
	e.Args = []string{"version"}
	root := newTree(e)
	var flags []weak.Pointer[pflag.Flag]
	for _, c := range allCommands(root) {
		c.Flags().VisitAll(func(f *pflag.Flag) { flags = append(flags, weak.Make(f)) })
	}
	if code := execute(t.Context(), e, root); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	runtime.GC()
	if kept := slices.DeleteFunc(flags, func(f weak.Pointer[pflag.Flag]) bool { return f.Value() == nil }); len(kept) > 0 {
		t.Errorf("%d flags are still in memory", len(kept))
	}
}

// A flag whose help enumerates values, as in "best or last", completes them.
func TestEveryFlagWithChoicesCompletesThem(t *testing.T) {
	const word = `[a-z][a-z0-9_-]*`
	enumeration := regexp.MustCompile(`(?:^|: )(` + word + `(?:(?:, | or |, or )` + word + `)+)$`)
	checked := 0
	choices := flagChoices()
	forEachFlag(func(c *cobra.Command, f *pflag.Flag, name string) {
		summary, _, _ := strings.Cut(f.Usage, ";")
		summary, _, _ = strings.Cut(strings.TrimSuffix(summary, ", comma-separated"), " (")
		var want, offers []string
		if m := enumeration.FindStringSubmatch(summary); m != nil && strings.HasPrefix(f.Value.Type(), "string") {
			want = strings.Fields(strings.NewReplacer(",", "", " or ", " ").Replace(m[1]))
			checked++
		}
		if completion := findCompletion(c, f, choices); completion != nil {
			offers, _ = completion(c, nil, "")
		}
		if strings.HasPrefix(f.Value.Type(), "string") && f.DefValue != "" && (offers != nil || f.Value.Type() == "stringSlice") {
			want = append(want, strings.FieldsFunc(f.DefValue, func(r rune) bool { return strings.ContainsRune("[,]", r) })...)
		}
		for _, value := range want {
			if !slices.Contains(offers, value) {
				t.Errorf("%s does not complete %q, only %v: add it to flagChoices", name, value, offers)
			}
		}
	})
	if checked < 80 {
		t.Errorf("checked only %d flags", checked)
	}
	for key := range flagChoices() {
		found := false
		forEachFlag(func(_ *cobra.Command, f *pflag.Flag, name string) {
			found = found || key == f.Name || "mp "+key == name
		})
		if !found {
			t.Errorf("flagChoices has the unknown flag %q", key)
		}
	}
}

func TestCompletionOfListsRunsAndFiles(t *testing.T) {
	chdirToRuns(t)
	const files, noFiles = ":0", ":4"
	for line, want := range map[string]string{
		"attack x --attack fgsm,autoa": "fgsm,autoattack " + noFiles, "explain x --method gradca": "gradcam " + noFiles,
		"evaluate x --corruptions fo": "fog " + noFiles, "train x --model myn": files, "train x --model smalln": "smallnet smallnet-silu " + files,
		"train --resume fi": "first-2 first " + files, "verify fi": "first-2 first " + files, "verify ru": files, "drill ter": "term " + noFiles,
	} {
		if offers, directive := complete(t, strings.Fields(line)...); strings.Join(append(offers, directive), " ") != want {
			t.Errorf("mp %s: got %v %s, want %s", line, offers, directive, want)
		}
	}
	if offers, _ := complete(t, "help", ""); slices.Contains(offers, cobra.ShellCompRequestCmd) || !slices.Contains(offers, "train") {
		t.Errorf("mp help offers %v", offers)
	}
}

func TestMistakesGetTheNearestPathRunOrModel(t *testing.T) {
	chdirToRuns(t)
	if err := os.WriteFile("photos/base.yaml", nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir("firsts", 0o755); err != nil { // a dataset whose name resembles a run's
		t.Fatal(err)
	}
	cmdtest.NoiseFolder(t, "tab", 0, 4, png.NoCompression)
	datatest.WriteFile(t, "tab", "labels.csv", nil)
	datatest.WriteFile(t, ".", "mine.json", nil)
	datatest.WriteFile(t, ".", "notes.csv", []byte("a,b\n"))
	for line, want := range map[string]string{
		"predict first photos --out notes.csv":                 "", // the message has the word "first"
		"train photos --name mine --training-method mine.json": "",
		"ui firstz": `(did you mean the run "first"?)`, "train --resume firstz": `(did you mean the run "first"?)`,
		"train firstz":           `(did you mean "firsts"?)`,
		"export resnet34 x.onnx": "(did you mean timm/resnet34.a1_in1k?)", "predict resnet34 tab": "--model timm/resnet34.a1_in1k",
		"train tab --labels tab/label.csv": `--labels tab/label.csv: no such file in tab or in the working directory (did you mean "tab/labels.csv"?)`,
		"ui first --data phtoos":           `(did you mean "photos"?)`,
		"train phtoos":                     `(did you mean "photos"?)`, "data describe Photos": `(did you mean "photos"?)`, "data pack ./photo/": `(did you mean "photos"?)`,
		"train photos --job fotos/base.yml":  "",
		"train photos --job photo/base.yml":  `(did you mean "photos/base.yaml"?)`,
		"verify runs/20260101-000000-frist":  `(did you mean "` + olderFirst + `"?)`,
		"evaluate frist":                     `(did you mean the run "first"?)`,
		"train --resume frist":               `(did you mean the run "first"?)`,
		"checkpoint show frist":              `(did you mean the run "first"?)`,
		"train unrelated":                    "",
		"train photos --model resnet34":      "--model timm/resnet34.a1_in1k",
		"submit --model mobilenet_v3_large":  "--model timm/mobilenetv3_large_100.ra_in1k",
		"train photos --model vgg16.tv_in1k": "--model timm/vgg16.tv_in1k",
		"predict photos --model resnet34":    "--model timm/resnet34.a1_in1k",
	} {
		code, _, stderr := cmdtest.Run(strings.Fields(line)...)
		if hints := strings.Count(stderr, "did you mean"); code != 64 || !strings.Contains(stderr, want) || hints != min(len(want), 1) {
			t.Errorf("mp %s: exit code %d, %q; want 64 and the hint %q", line, code, stderr, want)
		}
	}
}

func TestAHubNameInPlaceOfACheckpointGetsAdvice(t *testing.T) {
	t.Chdir(t.TempDir())
	cmdtest.NoiseFolder(t, "photos", 0, 20, png.NoCompression)
	const useModel, export = "pass it as --model instead", "pass the file that `mp export timm/net model.safetensors` writes"
	for line, want := range map[string]string{
		"attack photos --checkpoint timm/net":                          useModel,
		"evaluate photos --checkpoint timm/net":                        useModel,
		"predict photos --checkpoint timm/net":                         useModel,
		"train photos --init timm/net":                                 useModel,
		"evaluate photos --checkpoint timm/net --checkpoint timm/next": export,
		"evaluate photos --checkpoint runs/first":                      "",
		"evaluate photos --checkpoint photos/first":                    "",
		"evaluate photos --checkpoint models/net.pth":                  "",
	} {
		t.Run(line, func(t *testing.T) {
			code, _, stderr := cmdtest.Run(strings.Fields(line)...)
			if code != 64 {
				t.Errorf("exit code %d, want 64", code)
			}
			_, got, _ := strings.Cut(strings.TrimSpace(stderr), "; if it is a Hugging Face model, ")
			if got != want {
				t.Errorf("advice %q, want %q, in %q", got, want, stderr)
			}
		})
	}
}

func TestAFolderInPlaceOfAFileIsBadInput(t *testing.T) {
	t.Chdir(t.TempDir())
	cmdtest.NoiseFolder(t, "photos", 0, 20, png.NoCompression)
	for _, flag := range []string{"--training-method", "--job", "--class-weights", "--init"} {
		if code, _, stderr := cmdtest.Run("train", "photos", "--dry-run", "--model", "simplenet", flag, "photos/cat"); code != 64 {
			t.Errorf("%s: exit code %d, %q", flag, code, stderr)
		}
	}
}
