package course

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"mp/app/launch"
	"mp/cmd"
	"mp/docs"
	"mp/internal/process"
	"mp/test/cmdtest"
	"mp/test/testenv"
)

func TestMain(m *testing.M) { cmdtest.Main(m, cmdtest.Program{Main: cmd.Main, NewRoot: cmd.NewRoot}) }

// codeBlock captures the line before an indented block, and the block.
var codeBlock = regexp.MustCompile(`(.*)\n\n((?:    .*\n+)+)`)

// readPage returns the page's commands as a script, and the files that it tells students to save. It leaves out
// the download, and the reference that follows the assignment.
func readPage(t *testing.T) (script string, files map[string]string) {
	t.Helper()
	page, err := docs.Pages.ReadFile("course.md")
	if err != nil {
		t.Fatal(err)
	}
	assignment, _, _ := strings.Cut(string(page), "## Use the course's own files")

	files = map[string]string{}
	for _, match := range codeBlock.FindAllStringSubmatch(assignment, -1) {
		code := regexp.MustCompile(`(?m)^    `).ReplaceAllString(match[2], "")
		if name := regexp.MustCompile("save this as `(.*)`").FindStringSubmatch(match[1]); name != nil {
			files[name[1]] = code
		} else if !strings.Contains(code, "mp data fetch") {
			script += code
		}
	}
	return script, files
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

func writeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, content := range files {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
}

// newHubCache returns a Hugging Face cache in which random weights stand for the pretrained ResNet-18.
func newHubCache(t *testing.T) string {
	t.Helper()
	cache := t.TempDir()
	commit := strings.Repeat("a", 40)
	snapshot := "snapshots/" + commit
	writeFiles(t, filepath.Join(cache, "models--"+strings.ReplaceAll(launch.ImageNetResNet18, "/", "--")), map[string]string{
		"refs/main":                     commit,
		snapshot + "/config.json":       `{"architecture": "resnet18", "num_classes": 1000, "pretrained_cfg": {"input_size": [3, 224, 224]}}`,
		snapshot + "/model.safetensors": readFile(t, cmdtest.UntrainedNetwork(t, t.TempDir(), "resnet18", 1000)),
	})
	return cache
}

// runScript runs commands in dir, with this test's executable as mp, and returns their output.
func runScript(t *testing.T, dir, script string) string {
	t.Helper()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	// The tests' interpreter overwrites PYTHONPATH.
	const functions = `
		mp() { echo "[$SECONDS s] mp $*"; "$PROGRAM" "$@"; }
		python() { "$PYTHON" -c 'import runpy, sys; sys.path.append(sys.argv[1]); runpy.run_path(sys.argv[2])' "$PACKAGES" "$1"; }
	`
	c := exec.CommandContext(t.Context(), "bash", "-ec", functions+script)
	c.Dir = dir
	c.Env = append(process.ChildEnv(os.Environ()),
		"PROGRAM="+program,
		"PYTHON="+testenv.Python(t),
		"PACKAGES="+filepath.Join(testenv.Root(t), "python"),
		"XDG_CACHE_HOME="+t.TempDir(),
		"HF_HUB_CACHE="+newHubCache(t),
		"HF_HUB_OFFLINE=1",
		"MP_PICTURES=false", // training would write the same TensorBoard tags as attacks and explanations
	)
	c.Env = append(c.Env, strings.Fields("MP_THREADS=1 MP_WORKERS=1 MP_SHARDS=1 MP_HTTP=none MP_FAIL_AFTER=60s")...)

	output, err := c.CombinedOutput()
	t.Logf("%s", output)
	if err != nil {
		t.Fatal(err)
	}
	return string(output)
}
