package training

import (
	"os"
	"strings"
	"testing"

	"mp/run/job"
	"mp/test/cmdtest"
	"mp/test/testenv"
)

func TestHyperparametersAddUpOverSources(t *testing.T) {
	t.Chdir(t.TempDir())
	mustSucceed(t,
		os.WriteFile("m.py", nil, 0o644),
		os.WriteFile("a.yaml", []byte("training-method: m.py:m\nhyperparameters: {a: 1, b: 1}"), 0o644),
		os.WriteFile("b.yaml", []byte("hyperparameters: b=2"), 0o644))
	for name, c := range map[string]struct{ variable, flags, want string }{
		"two files":               {flags: "--job a.yaml" + job.PathSeparator + "b.yaml", want: "a=1,b=2"},
		"file and variable":       {variable: "a=3", flags: "--job a.yaml", want: "a=3,b=1"},
		"file, variable and flag": {variable: "b=3,c=3", flags: "--job a.yaml --hyperparameters c=4", want: "a=1,b=3,c=4"},
		"discarded":               {variable: "b=3", flags: "--job a.yaml --hyperparameters= --hyperparameters c=4", want: "c=4"},
	} {
		t.Run(name, func(t *testing.T) {
			s, err := parseJob(t, map[string]string{"MP_HYPERPARAMETERS": c.variable}, strings.Split("photos "+c.flags, " ")...)
			mustSucceed(t, err)
			if s.Hyperparameters != c.want {
				t.Errorf("got %q, want %q", s.Hyperparameters, c.want)
			}
		})
	}
}

func TestResumeKeepsOtherHyperparameters(t *testing.T) {
	t.Setenv("MP_PYTHON", testenv.Python(t))
	source := t.TempDir() + "/m.py"
	define := func(arguments string) {
		text := "from mp_trainer import ce\ndef m(s, " + arguments + "):\n    return eps * beta * ce(s.net(s.x), s.y)\n"
		mustSucceed(t, os.WriteFile(source, []byte(text), 0o644))
	}
	define("eps=8.0, beta=1.0, removed=1")
	args := append(cmdtest.TinyTrainArgs(t), "--epochs", "1", "--training-method", source+":m", "--hyperparameters", "eps=2,beta=2,removed=2")
	resume := []string{"train", "--resume", cmdtest.Train(t, args...).Directory, "--epochs", "2", "--dry-run", "--hyperparameters"}

	define("eps=8.0, beta=1.0")
	_, stdout, stderr := cmdtest.Run(append(resume, "beta=3")...)
	cmdtest.WantAll(t, stdout+stderr, "hyperparameters of m: beta=3.0, eps=2.0", "does not have: removed=2")

	_, _, stderr = cmdtest.Run(append(resume, "btea=3")...)
	cmdtest.WantAll(t, stderr, "has no hyperparameter 'btea'")
}
