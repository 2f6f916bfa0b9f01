package cmd

import (
	"bytes"
	"fmt"
	"image"
	"image/png"
	"math"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"mp/data/datatest"
	"mp/docs"
	"mp/run/job"
	"mp/test/cmdtest"
)

// defaultClaim locates a statement of the manual about defaults. It holds no expected values: they are read from the page.
type defaultClaim struct {
	page string
	// sentence is the page's text without markup. {name} stands for the stated value of an option, {--name} for a
	// value that is passed as that flag, and * for any text within the sentence.
	sentence string
	args     string // of mp train, in the situation that the sentence describes
}

func defaultClaims() []defaultClaim {
	const finetune = "small --init simplenet --recipe finetune"
	return []defaultClaim{
		{"training", "The default model is {model},", "small"},
		{"dataset-reference", "Otherwise it uses {val-size} px", "photos --model resnet8"},
		{"datasets", "--augment {--augment} takes the random resized crops of ImageNet training from {store} photos", "photos"},
		{"models", "It trains for {epochs} epochs", finetune},
		{"models", "train all layers with {optimizer},", finetune},
		{"robustness", "--adv-eps defaults to {adv-eps}.", "small --model resnet8 --adversarial pgd"},
		{"robustness", "| {--adversarial} | the result of {adv-steps} PGD steps", "small --model resnet8"},
		{"robustness", "| {--adversarial} | the best of {adv-steps} Auto-PGD steps", "small --model resnet8"},
		{"robustness", "--recipe {--recipe} defends * and then with {adversarial} at {adv-eps}.", "small"},
		{"robustness", "(--adv-watch {adv-watch})", "small --model resnet8 --adversarial pgd"},
		{"recipes", "The default recipe is {recipe} for {--model} and", "small"},
		{"recipes", "The default recipe is {recipe} for * and {--model},", "small"},
		{"recipes", "and {recipe} for all other models", "small --model resnet8"},
		{"recipes", "{recipe} also replaces fast", "small --lr 0.1"},
		{"recipes", "{recipe} also replaces fast", "small --init scenenet"},
		{"recipes", "It trains {model} with {optimizer} for {epochs} epochs", "small --recipe robust32"},
		{"recipes", "whose eps rises to {adv-eps} during", "small --recipe robust32"},
		{"recipes", "| mp, one seed | {epochs} |", "small --recipe wong2020 --model resnet8"},
		{"recipes", "The recipe fast trains with {optimizer} for {epochs} epochs", "small"},
		{"recipes", "warms up for {warmup} % of the run", "small --epochs 100"},
		{"recipes", "The batch size is {batch-size} below", "small"},
		{"recipes", "augmentation: {augment} for up to {--epochs} epochs", "small"},
		{"recipes", "epochs, {augment} for up to {--epochs} epochs", "small"},
		{"recipes", "and {augment} beyond that", "small --epochs 7"},
		{"recipes", "{--model} keeps {augment} for up to {--epochs} epochs", "small"},
		{"recipes", "trains and validates at {val-size} px in runs of up to {--epochs} epochs", "scenes"},
		{"dataset-reference", "Otherwise it uses {val-size} px", "photos --model resnet8"},
		{"dataset-reference", "scenenet validates at {val-size} px", "scenes"},
		{"training-reference", "a learning rate of {lr}, momentum {momentum} and weight decay {weight-decay}.", "small --model resnet8 --optimizer muon"},
		{"training-reference", "The learning rate is {lr}.", finetune},
		{"training-reference", "The batch size is {batch-size} below", finetune},
		{"course", "--name ownconv # {epochs} epochs", "scenes --recipe course --model simplenet --conv own"},
		{"course", "--name cnn # {epochs} epochs", "scenes --recipe course --model simplenet"},
		{"course", "the window transformer, {epochs} epochs", "scenes --recipe course --model simplevit"},
		{"course", "--name resnet # {epochs} epochs", "scenes --recipe course --model resnet18"},
		{"course", "fine-tuning takes {epochs} epochs", finetune},
		{"course", "--name best trains the built-in {model}", "scenes"},
	}
}

// readPlainText returns a page of the manual as one line without markup.
func readPlainText(t *testing.T, page string) string {
	text, err := docs.Pages.ReadFile(page + ".md")
	if err != nil {
		t.Fatal(err)
	}
	withoutLinks := regexp.MustCompile(linkPattern).ReplaceAllString(string(text), "$1")
	return strings.Join(strings.Fields(strings.ReplaceAll(withoutLinks, "`", "")), " ")
}

// read returns the arguments of the claim's situation, and the value that the page states for each option.
func (c defaultClaim) read(t *testing.T) (args string, stated map[string]string) {
	var names []string
	pattern := regexp.MustCompile(`\\\{[\w-]+\\\}`).ReplaceAllStringFunc(regexp.QuoteMeta(c.sentence), func(placeholder string) string {
		names = append(names, strings.Trim(placeholder, `\{}`))
		return `([\w./-]*\w)`
	})
	match := regexp.MustCompile(strings.ReplaceAll(pattern, `\*`, `[^.]*?`)).FindStringSubmatch(readPlainText(t, c.page))
	if match == nil {
		t.Fatal("the page has no such sentence; if it was reworded, update defaultClaims")
	}
	args, stated = c.args, map[string]string{}
	for i, name := range names {
		if strings.HasPrefix(name, "--") {
			args += " " + name + " " + match[i+1]
		} else {
			stated[name] = match[i+1]
		}
	}
	return args, stated
}

// isSameValue compares numbers by value, and words without regard to case.
func isSameValue(a, b string) bool {
	x, errX := strconv.ParseFloat(a, 64)
	y, errY := strconv.ParseFloat(b, 64)
	return strings.EqualFold(a, b) || errX == nil && errY == nil && math.Abs(x-y) <= 1e-9*x
}

// writeClaimInputs writes the datasets and weights that defaultClaims names into the working directory.
func writeClaimInputs(t *testing.T) {
	cmdtest.NoiseFolder(t, "small", 0, 60, png.NoCompression)
	cmdtest.RunData(t, 0, "synth", "scenes", "--classes", "2", "--train-images", "8", "--val-images", "2")
	for i := range 8 {
		photo := image.NewGray(image.Rect(0, 0, 400+i, 300))
		var file bytes.Buffer
		if err := png.Encode(&file, photo); err != nil {
			t.Fatal(err)
		}
		datatest.WriteFile(t, "photos", fmt.Sprintf("%s/%d.png", []string{"cat", "dog"}[i%2], i), file.Bytes())
	}
	for _, model := range []string{"scenenet", "simplenet"} {
		if err := os.Symlink(cmdtest.UntrainedNetwork(t, t.TempDir(), model, 2), model); err != nil {
			t.Fatal(err)
		}
	}
}

func TestDocumentedDefaultsMatchDryRun(t *testing.T) {
	t.Chdir(t.TempDir())
	writeClaimInputs(t)
	jobs := map[string]job.Spec{}
	dryRun := func(t *testing.T, args string) job.Spec {
		if _, ok := jobs[args]; !ok {
			var result struct{ Job job.Spec }
			cmdtest.RunJSON(t, &result, strings.Fields("train --dry-run --cpu --threads 1 "+args)...)
			jobs[args] = result.Job
		}
		return jobs[args]
	}
	for _, claim := range defaultClaims() {
		t.Run(claim.page+": "+claim.sentence, func(t *testing.T) {
			args, stated := claim.read(t)
			for name, want := range stated {
				option := job.Options()[slices.IndexFunc(job.Options(), func(o job.Option) bool { return o.Name == name })]
				if got := option.Value(dryRun(t, args)); !isSameValue(got, want) {
					t.Errorf("mp train %s has --%s %s, but the page says %s", args, name, got, want)
				}
			}
		})
	}
	t.Run("flags", func(t *testing.T) {
		_, section, _ := strings.Cut(readPlainText(t, "flags"), "## mp train ")
		section, _, _ = strings.Cut(section, " ## ")
		spec, checked := dryRun(t, "scenes"), 0
		for _, o := range job.Options() {
			row := regexp.MustCompile(`- --` + o.Name + `(?:, -\w)?(?: \((\S+)\))?:`).FindStringSubmatch(section)
			isAdapted := o.Has(job.DefaultFromData | job.DefaultFromInput | job.DefaultFromMachine)
			if row == nil || isAdapted || row[1] == job.Auto || o.Value(spec) == "" {
				continue
			}

			checked++
			isOmitted := row[1] == "" && isOff(o.Value(spec))
			if !isOmitted && !isSameValue(o.Value(spec), row[1]) {
				t.Errorf("--%s is %s, but the page says %s", o.Name, o.Value(spec), row[1])
			}
		}
		t.Logf("checked %d defaults", checked)
		if checked < 40 {
			t.Error("want at least 40")
		}
	})
}
