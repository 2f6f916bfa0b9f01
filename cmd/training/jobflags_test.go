package training

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/app/launch"
	"mp/cmd/cli"
	"mp/run/job"
	"mp/test/cmdtest"
)

// parseJob resolves the job of a command line, as Main would.
func parseJob(t *testing.T, env map[string]string, args ...string) (job.Spec, error) {
	t.Helper()
	e := cli.NewEnv(io.Discard, io.Discard, func(name string) (string, bool) { v, ok := env[name]; return v, ok })
	var s job.Spec
	c := &cobra.Command{Use: "x DATA", Args: cobra.MaximumNArgs(1), SilenceErrors: true, SilenceUsage: true}
	flags := addJobFlags(c)
	c.RunE = func(c *cobra.Command, args []string) error {
		if err := e.ApplyEnvVars(c); err != nil {
			return err
		}
		request, err := flags.buildRequest(e, args)
		if err != nil {
			return err
		}
		s, err = launch.Resolve(t.Context(), e.LaunchHost(), request)
		return err
	}
	c.SetArgs(append([]string{}, args...)) // given nil, cobra parses os.Args
	return s, c.Execute()
}

func TestOptionPrecedence(t *testing.T) {
	file := filepath.Join(t.TempDir(), "job.yaml")
	if err := os.WriteFile(file, []byte("recipe: course\nmodel: resnet8\nbatch-size: 1\nlr: 0.3\nmomentum: 0.5\nweight-decay: 0.25\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	env := map[string]string{"MP_JOB": file, "MP_BATCH_SIZE": "2", "MP_LR": "0.2", "MP_NESTEROV": "true", "MP_MODEL": ""}
	s, err := parseJob(t, env, "places", "--batch-size=4", "--init-partial", "--init", "w")
	if err != nil {
		t.Fatal(err)
	}
	if s.BatchSize != 4 || s.LR != 0.2 || s.Momentum != 0.5 || s.WeightDecay != 0.25 || !s.Nesterov || !s.InitPartial || s.Data != "places" {
		t.Errorf("got %+v", s)
	}
	if s.Model != "resnet8" {
		t.Errorf("got the model %q, want resnet8: an empty MP_MODEL must not override the job file", s.Model)
	}
	if s.Recipe != "course" || s.Epochs != 60 || s.Warmup != 5 {
		t.Errorf("defaults are not the course's: %+v", s)
	}
}

func TestClassWeightsAreReadIntoTheJob(t *testing.T) {
	file := filepath.Join(t.TempDir(), "weights.csv")
	if err := os.WriteFile(file, []byte("class;weight\r\nbeach;1,5\r\nsea;2\r\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	s, err := parseJob(t, map[string]string{"MP_CLASS_WEIGHTS": file}, "d")
	if want := `{"beach":1.5,"sea":2}`; err != nil || s.ClassWeights != want {
		t.Errorf("got %s, %v; want %s", s.ClassWeights, err, want)
	}
}

func TestDevice(t *testing.T) {
	for _, c := range []struct {
		args []string
		want string
	}{{nil, "auto"}, {[]string{"--gpu", "3"}, "3"}, {[]string{"--cpu"}, "cpu"}, {[]string{"--device", "1"}, "1"}, {[]string{"--cpu=false"}, "auto"}} {
		s, err := parseJob(t, nil, append(c.args, "d")...)
		if err != nil || s.Device != c.want {
			t.Errorf("%v: got %q, %v, want %q", c.args, s.Device, err, c.want)
		}
	}
}

func TestInvalidJobsAreRejected(t *testing.T) {
	for _, c := range []struct {
		args []string
		env  map[string]string
		want string
	}{
		{args: []string{"d", "--gpu", "1", "--cpu"}, want: "--gpu 1 and --cpu cannot be used together"},
		{args: []string{"d", "--gpu", "-1"}, want: `--device "-1"`},
		{args: []string{"d", "--batch-size", "many"}, want: "expected an integer"},
		{args: []string{"d", "--model", "vgg"}, want: "must be one of simplenet, simplevit, resnet18, scenenet"},
		{args: []string{"d"}, env: map[string]string{"MP_EPOCHS": "x"}, want: "MP_EPOCHS"},
		{args: []string{"d", "--job", "none.yaml"}, want: "job file none.yaml not found"},
		{args: []string{"d", "--class-weights", "none.csv"}, want: "--class-weights none.csv: no such file"},
		{args: []string{"d", "--layers", "fused"}, want: "remove it for scenenet"},
		{args: []string{"d", "--freeze", "backbone"}, want: "add --init FILE"},
		{args: []string{"d", "--resume", "a", "--init", "b"}, want: "--resume continues"},
		{args: nil, want: "no dataset given"},
	} {
		_, err := parseJob(t, c.env, c.args...)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%v: got %v, want %s", c.args, err, c.want)
		}
	}
	if _, err := parseJob(t, nil); !errors.Is(err, job.ErrConfig) {
		t.Errorf("a run without data: got %v, want ErrConfig", err)
	}
}

func TestHelpShowsEveryOption(t *testing.T) {
	_, text, _ := cmdtest.Run("train", "--help")
	for _, o := range job.Options() {
		if !o.Hidden && !strings.Contains(text, "--"+o.Name) {
			t.Errorf("no --%s in the help", o.Name)
		}
	}
	for line := range strings.SplitSeq(text, "\n") {
		if len(line) > 80 {
			t.Errorf("line of %d columns: %q", len(line), line)
		}
	}
}

func TestFastIsTheDefaultOnlyOnTheCommandLine(t *testing.T) {
	file := filepath.Join(t.TempDir(), "job.yaml")
	if err := os.WriteFile(file, []byte("epochs: 3\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	for args, want := range map[string]string{
		"": "fast", "--epochs 3 -b 32 --adversarial nfgsm": "fast", "--model smallnet": "fast", "--ns-steps 4": "fast",
		"--lr 0.05": "best", "--optimizer muon": "best", "--weight-decay 0": "best", "--model resnet18": "best", "--init w": "best",
		"--job " + file: "best", "--recipe best": "best", "--recipe fast --lr 0.05": "fast",
	} {
		if s, err := parseJob(t, nil, append(strings.Fields(args), "d")...); err != nil || s.Recipe != want {
			t.Errorf("%q: recipe %q (%v), want %s", args, s.Recipe, err, want)
		}
	}
}

// Passing the default that the help prints gives the same job, or both the help and the output say
// that it does not.
func TestPrintedDefaultsChangeNothingSilently(t *testing.T) {
	want, err := parseJob(t, nil, "d")
	if err != nil {
		t.Fatal(err)
	}
	c := &cobra.Command{}
	addJobFlags(c)
	c.Flags().VisitAll(func(f *pflag.Flag) {
		if f.DefValue == "" {
			return
		}
		got, err := parseJob(t, nil, "d", "--"+f.Name+"="+f.DefValue)
		if got.ExplicitOptions = ""; err == nil && got == want {
			return
		}
		summary, _, _ := strings.Cut(f.Usage, ";")
		note := got.RecipeNote(job.Spec{ExplicitOptions: f.Name})
		if err != nil || !strings.Contains(summary, "--recipe fast") || !strings.Contains(note, "with --"+f.Name) {
			t.Errorf("--%s %s changes %v (%v); help: %q; note: %q", f.Name, f.DefValue, want.Changes(got), err, summary, note)
		}
	})
	args, _ := cmdtest.ShortTrainArgs(t)
	_, stdout, _ := cmdtest.Run("train", args[1], "--dry-run", "--lr", "0.1")
	cmdtest.WantAll(t, stdout, "with --lr the default recipe is best (sgd, 26 epochs), not fast (muon, 12 epochs); add --recipe fast")
}

func TestRepeatedJobFilesAndLayersAddUp(t *testing.T) {
	dir := t.TempDir()
	args, _ := cmdtest.ShortTrainArgs(t)
	args = []string{"train", args[1], "--dry-run", "--model", "simplenet", "--init", cmdtest.UntrainedNetwork(t, dir, "simplenet", 4)}
	for i, text := range []string{"epochs: 3\nseed: 5\n", "epochs: 4\nlr: 0.5\n"} {
		file := filepath.Join(dir, fmt.Sprint(i, ".yaml"))
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		args = append(args, "--job", file)
	}
	var got struct{ Job job.Spec }
	cmdtest.RunJSON(t, &got, append(args, "--freeze", "features.0", "--freeze", "fc", "--lr", "0.125", "--lr", "0.25")...)
	if s := got.Job; s.Epochs != 4 || s.Seed != 5 || s.LR != 0.25 || s.Freeze != "features.0,fc" {
		t.Errorf("got epochs %d, seed %d, lr %g and --freeze %s", s.Epochs, s.Seed, s.LR, s.Freeze)
	}
}
