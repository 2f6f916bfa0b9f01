package reporting

import (
	"bytes"
	"reflect"
	"strings"
	"testing"

	"mp/app/eval"
	"mp/run/report"
)

func TestCommandsRepeatTheEvaluation(t *testing.T) {
	o := Options{Options: eval.Options{Split: "test", Weights: "last", Size: 48}, Dataset: "/home/ann/other", Images: 7}
	o.Choices.Labels = "/home/ann/my labels.csv"
	request, err := o.buildRequest(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	request.Runs = []report.Input{{Directory: "../../run/report/testdata/run"}}
	request.Portable = true
	document, _, err := report.Make(request)
	if err != nil {
		t.Fatal(err)
	}
	var page bytes.Buffer
	if err := document.HTML(&page); err != nil {
		t.Fatal(err)
	}

	const flags = " --split test --weights last --val-size 48 --labels &#39;my labels.csv&#39;"
	for _, want := range []string{"mp evaluate other --checkpoint runs/run" + flags + "\n", "mp report runs/run --data other" + flags + " --images 7"} {
		if !strings.Contains(page.String(), want) {
			t.Errorf("the report lacks %q", want)
		}
	}
}

func TestEveryDatasetChoiceIsRepeated(t *testing.T) {
	var o Options
	choices := reflect.ValueOf(&o.Choices).Elem()
	for _, field := range choices.Fields() {
		field.SetString("x")
	}
	if got := o.listFlags(); len(got) != choices.NumField() {
		t.Errorf("got the flags %v, want %d", got, choices.NumField())
	}
}
