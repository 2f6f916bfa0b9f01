package cmd

import (
	"bufio"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"html"
	"image/png"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"mp/app/launch"
	"mp/data/datatest"
	"mp/internal/exitcode"
	"mp/run/job"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

func TestPredictWritesPathsThatOpen(t *testing.T) {
	t.Chdir(t.TempDir())
	first, second := cmdtest.NoiseFolder(t, "day1/images", 0, 1, png.NoCompression), cmdtest.NoiseFolder(t, "@day2/images", 0, 1, png.NoCompression)
	predict := slices.Clip(strings.Fields("predict --threads 1 --top 1 --val-size 32 --checkpoint " + cmdtest.UntrainedNetwork(t, ".", "simplenet", 2)))
	wantOutput := func(t *testing.T, pattern string, args ...string) {
		t.Helper()
		if _, stdout, stderr := cmdtest.Run(append(predict, args...)...); !regexp.MustCompile("^" + pattern + "$").MatchString(stdout) {
			t.Errorf("got %q, %s; want %s", stdout, stderr, pattern)
		}
	}
	const bothPaths = `day1/images/cat/00.png \d\n@day2/images/cat/00.png \d\n`

	t.Run("one folder keeps the challenge format", func(t *testing.T) { wantOutput(t, `images/cat/00.png \d\n`, first) })
	t.Run("several folders", func(t *testing.T) { wantOutput(t, bothPaths, first, second) })
	t.Run("standard input", func(t *testing.T) {
		datatest.WriteFile(t, ".", "list", []byte(first+"\r\n\n"+second))
		list, err := os.Open("list")
		if err != nil {
			t.Fatal(err)
		}
		defer list.Close()
		defer func(stdin *os.File) { os.Stdin = stdin }(os.Stdin)
		os.Stdin = list
		wantOutput(t, bothPaths, "-")
	})
	t.Run("CSV", func(t *testing.T) {
		wantOutput(t, "", first, second, "--out", "p.csv")
		text, _ := os.ReadFile("p.csv")
		rows, err := csv.NewReader(strings.NewReader(string(text))).ReadAll()
		var got []string
		for _, row := range rows {
			got = append(got, row[len(row)-1])
		}
		if want := []string{"path", "day1/images/cat/00.png", "./@day2/images/cat/00.png"}; !slices.Equal(got, want) {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	})
	t.Run("terminal", func(t *testing.T) {
		terminal, screen := testutil.OpenTerminal(t)
		if code := Main(append(predict, first, "--quiet"), terminal, io.Discard); code != 0 {
			t.Fatalf("exit code %d", code)
		}
		if line, err := bufio.NewReader(screen).ReadString('\n'); !strings.HasPrefix(line, "day1/images/cat/00.png\tclass ") {
			t.Errorf("got %q, %v; want the path and a class", line, err)
		}
	})
	t.Run("an oversized image is not read", func(t *testing.T) {
		const size = 600 << 20
		if err := os.Truncate(filepath.Join(first, "cat/00.png"), size); err != nil {
			t.Fatal(err)
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		code, _, stderr := cmdtest.Run(append(predict, first, second)...)
		runtime.ReadMemStats(&after)
		if code != exitcode.BadInput || !strings.Contains(stderr, "larger than the limit") {
			t.Errorf("exit code %d, %s", code, stderr)
		}
		if allocated := after.TotalAlloc - before.TotalAlloc; allocated > size/2 {
			t.Errorf("allocated %d MiB", allocated>>20)
		}
	})
}

// parseReportCommands parses every command in the report of a run, and returns the arguments of its mp train.
func parseReportCommands(t *testing.T, dir string) (train []string) {
	var written struct{ HTML string }
	cmdtest.RunJSON(t, &written, "report", dir, "--no-compute")
	page, err := os.ReadFile(written.HTML)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile(`(?m)(?:^|<code>)mp (\w+ [^<\n]+)`).FindAllStringSubmatch(string(page), -1) {
		words, err := exec.Command("bash", "-c", `printf '%s\0' `+html.UnescapeString(m[1])).Output()
		args := strings.Split(strings.TrimSuffix(string(words), "\x00"), "\x00")
		if err == nil {
			err = docCommand{args: args}.parse()
		}
		if err != nil {
			t.Errorf("%s: %v", m[0], err)
		}
		if args[0] == "train" {
			train = args
		}
	}
	return train
}

func TestReportCommandsResolveToTheSameJob(t *testing.T) {
	exported := cmdtest.TinyTrainArgs(t)[3]
	t.Chdir(t.TempDir())
	photos := cmdtest.NoiseFolder(t, "ann's photos", 0, 40, png.NoCompression)
	cmdtest.NoiseFolder(t, "more", 40, 50, png.NoCompression)
	cmdtest.NoiseFolder(t, "most", 50, 60, png.NoCompression)
	datatest.WriteFile(t, ".", "weights.csv", []byte("cat,2\ndog,1\n"))
	if err := os.Rename(exported, "my$net.safetensors"); err != nil {
		t.Fatal(err)
	}
	for i, flags := range []string{
		"--batch-size 128 --augment best --epochs 2",
		"--recipe course --model simplenet",
		"--recipe wong2020 --model resnet8 --adv-eps 4/255",
		"--recipe robust32",
		"--model resnet8 --class-weights weights.csv --filter extension!=jpg --val-data more",
		"--model resnet8 --extra-data more --extra-data most --extra-fraction 0.5",
		"--model my$net.safetensors",
		"--freeze backbone --init " + cmdtest.UntrainedNetwork(t, ".", "simplenet", 2),
		"--image-size 32 --model " + launch.ImageNetResNet18,
		"--model resnet18 --pretrained",
	} {
		t.Run(flags, func(t *testing.T) {
			code, stdout, stderr := cmdtest.Run(append(strings.Fields("train --dry-run --json --threads 1 "+flags), photos)...)
			if strings.Contains(stderr, "cannot reach") || strings.Contains(stderr, "HF_HUB_OFFLINE") {
				t.Skip("needs the Hugging Face hub:", stderr)
			}
			var want, got struct{ Job job.Spec }
			if err := json.Unmarshal([]byte(stdout), &want); err != nil {
				t.Fatalf("exit code %d, %s", code, stderr)
			}
			text, err := want.Job.YAML()
			if err != nil {
				t.Fatal(err)
			}
			dir := fmt.Sprint("my runs/20260102-030405-", i)
			datatest.WriteFile(t, dir, "job.yaml", text)
			train := parseReportCommands(t, dir)
			cmdtest.RunJSON(t, &got, append(train, "--dry-run")...)
			for _, o := range job.Options() {
				recordsSpelling := o.Name == "given" || o.Name == "relative-val-data"
				if a, b := o.Value(got.Job), o.Value(want.Job); a != b && !recordsSpelling {
					t.Errorf("%q: --%s is %.80q, want %.80q", train, o.Name, a, b)
				}
			}
		})
	}
}
