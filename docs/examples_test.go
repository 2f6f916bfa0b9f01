package docs_test

import (
	"context"
	"errors"
	"fmt"
	"image"
	"image/color"
	"image/jpeg"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"mp/test/testenv"
	"mp/test/testutil"
)

// defaultAddress is the coordinator's address in the pages. The test replaces it with a free port.
const defaultAddress = "127.0.0.1:7070"

// wrapper is the mp in the PATH. It directs the cluster's commands to the free port, and keeps
// training short where a page leaves the length to the recipe.
const wrapper = `#!/bin/sh
case $1 in
coordinator) export MP_LISTEN=$ADDRESS MP_HTTP=none MP_FAIL_AFTER=10s MP_EXPECT_WORKERS=1 ;;
worker | submit | watch | jobs) export MP_COORDINATOR=$ADDRESS ;;
train) export MP_HTTP=none MP_FAIL_AFTER=30s ;;
esac
case $* in train*timm/*) export MP_EPOCHS=2 MP_IMAGE_SIZE=32 MP_PRECISION=fp32 ;; esac
case $* in attack*--classifier*) export MP_IMAGES=4 ;; esac
case $* in train*--recipe\ fare* | train*--recipe\ tecoa*) export MP_BATCH_SIZE=8 ;; esac
exec $LAUNCHER "$REPOSITORY/mp" "$@"
`

// publishedCLIP is the model in docs/encoders.md. The test replaces it with tinyCLIP, which gets random weights.
const (
	publishedCLIP = "hf-hub:laion/CLIP-ViT-B-32-laion2B-s34B-b79K"
	tinyCLIP      = `{"model_cfg": {"embed_dim": 8, "text_cfg": {"width": 8, "heads": 1, "layers": 1},
		"vision_cfg": {"image_size": 32, "patch_size": 16, "width": 16, "head_width": 8, "layers": 1}}}`
)

// The commands of the README, the Quickstart and the page on encoders work in their order, with ./mp and generated images.
// Only installation is left out. The README's run on two simulated GPUs.
func TestExamplesRun(t *testing.T) {
	testenv.Long(t)
	repository, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		page, launcher string
		check          func(t *testing.T, output string)
	}{
		{"README.md", filepath.Join(repository, "test/pretendgpu/run.sh"), checkClusterAttack},
		{"docs/quickstart.md", "", checkONNXPrediction},
		{"docs/encoders.md", "", checkEncoderTable},
	} {
		t.Run(filepath.Base(c.page), func(t *testing.T) {
			page, err := os.ReadFile(filepath.Join(repository, c.page))
			if err != nil {
				t.Fatal(err)
			}
			dir, address := t.TempDir(), testutil.FreeAddress(t)
			writeInputs(t, dir)
			script := strings.NewReplacer(defaultAddress, address, publishedCLIP, "local-dir:clip").Replace(extractCommands(string(page)))
			python := filepath.Join(repository, "build/pretrained/bin")
			c.check(t, runScript(t, dir, script, []string{
				"PATH=" + filepath.Join(dir, "bin") + ":" + python + ":" + os.Getenv("PATH"), "MP_PYTHON=" + filepath.Join(python, "python"),
				"REPOSITORY=" + repository, "LAUNCHER=" + c.launcher, "ADDRESS=" + address, "PRETEND_GPUS=2", "MP_CACHE=" + filepath.Join(dir, "cache"),
			}))
		})
	}
}

func checkClusterAttack(t *testing.T, output string) {
	if !regexp.MustCompile(`(?m)^fast +linf +0\.1 `).MatchString(output) {
		t.Errorf("want the result of the last attack in\n%s", output)
	}
}

func checkEncoderTable(t *testing.T, output string) {
	for _, want := range []string{`& pets & scenes `, `& mean `, `(?m)^fare &`, `(?m)^tecoa &`, `(?m)^mine &`, "All keys matched"} {
		if !regexp.MustCompile(want).MatchString(output) {
			t.Errorf("want %s in\n%s", want, output)
		}
	}
}

// checkONNXPrediction compares the class that the page's Python prints with that of mp predict.
func checkONNXPrediction(t *testing.T, output string) {
	predicted := regexp.MustCompile(`(?m)^photo\.jpg\t(\w+)`).FindStringSubmatch(output)
	if predicted == nil || !strings.Contains(output, "\n"+predicted[1]+"\n") {
		t.Errorf("mp predict and ONNX Runtime disagree:\n%s", output)
	}
}

// extractCommands returns the lines of code blocks that follow a prompt, with their here-documents.
func extractCommands(page string) string {
	var script strings.Builder
	inDocument := false
	for line := range strings.Lines(page) {
		command, hasPrompt := strings.CutPrefix(line, "    $ ")
		switch {
		case inDocument:
			script.WriteString(strings.TrimPrefix(line, "    "))
			inDocument = strings.TrimSpace(line) != "EOF"
		case hasPrompt && !strings.Contains(command, "pip install"):
			script.WriteString(command)
			inDocument = strings.Contains(command, "<<'EOF'")
		}
	}
	return script.String()
}

// runScript runs script until its first error, and then ends the processes that it left in the background.
func runScript(t *testing.T, dir, script string, env []string) string {
	log, err := os.Create(filepath.Join(t.TempDir(), "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 12*time.Minute)
	defer cancel()
	shell := exec.CommandContext(ctx, "bash", "-exc", script)
	shell.Dir, shell.Env, shell.Stdout, shell.Stderr = dir, append(os.Environ(), env...), log, log
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}
	runErr := shell.Wait()
	if err := syscall.Kill(-shell.Process.Pid, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
		t.Error(err)
	}
	output, err := os.ReadFile(log.Name())
	if err := errors.Join(runErr, err); err != nil {
		t.Fatalf("%v:\n%s", err, output)
	}
	t.Logf("%s", output)
	return string(output)
}

// writeInputs writes the wrapper and the files that the pages name. Classes differ in their colour.
func writeInputs(t *testing.T, dir string) {
	write := func(name string, content []byte) {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, content, 0o755)); err != nil {
			t.Fatal(err)
		}
	}
	random := rand.New(rand.NewPCG(1, 2))
	draw := func(channel int) []byte {
		picture := image.NewRGBA(image.Rect(0, 0, 32, 32))
		for i := range 32 * 32 {
			rgb := [3]uint8{uint8(random.IntN(100)), uint8(random.IntN(100)), uint8(random.IntN(100))}
			rgb[channel] += 150
			picture.Set(i%32, i/32, color.RGBA{rgb[0], rgb[1], rgb[2], 255})
		}
		var b strings.Builder
		if err := jpeg.Encode(&b, picture, nil); err != nil {
			t.Fatal(err)
		}
		return []byte(b.String())
	}
	write("bin/mp", []byte(wrapper))
	write("photo.jpg", draw(1))
	write("clip/open_clip_config.json", []byte(tinyCLIP))
	for i := range 24 {
		write(fmt.Sprintf("images/%d.jpg", i), draw(i%3))
		write(fmt.Sprintf("objects/%s/%d.jpg", []string{"cup", "key"}[i%2], i), draw(i%2))
		write(fmt.Sprintf("pets/%s/%d.jpg", []string{"cat", "dog"}[i%2], i), draw(i%2))
		write(fmt.Sprintf("scenes/%s/%d.jpg", []string{"beach", "forest", "street"}[i%3], i), draw(i%3))
	}
	for channel, class := range []string{"red", "green", "blue"} {
		for i := range 24 {
			write(fmt.Sprintf("build/demo/mnist/train/%s/%d.jpg", class, i), draw(channel))
			if i < 8 {
				write(fmt.Sprintf("build/demo/mnist/val/%s/%d.jpg", class, i), draw(channel))
				write(fmt.Sprintf("photos/%s/%d.jpg", class, i), draw(channel))
			}
		}
	}
}
