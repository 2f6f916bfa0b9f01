package doctor

import (
	"encoding/json"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"mp/app/doctor"
	"mp/cmd/cli"
)

func TestFindingsAsTextAndJSON(t *testing.T) {
	all := []doctor.Finding{
		{Group: "GPU", Name: "driver", Mark: doctor.MarkMissing, Found: "the driver is too old"},
		{Group: "Libraries", Name: "libjpeg", Mark: doctor.MarkMissing, Found: "not found", Advice: "apt-get install libjpeg-dev"},
		{Group: "Data", Name: "images", Mark: doctor.MarkOK, Found: "photos"},
	}
	render := func(t *testing.T, asJSON bool) string {
		var out strings.Builder
		e := cli.NewEnv(&out, io.Discard, os.LookupEnv)
		e.JSON = asJSON
		if err := printFindings(e, all); err != nil {
			t.Fatal(err)
		}
		return out.String()
	}
	t.Run("text", func(t *testing.T) {
		const want = `GPU
  missing  driver   the driver is too old

Libraries
  missing  libjpeg  not found

Data
  ok       images   photos

missing libjpeg: apt-get install libjpeg-dev
`
		if got := render(t, false); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
	t.Run("JSON", func(t *testing.T) {
		var got struct {
			Missing  int
			Findings []doctor.Finding
		}
		if err := json.Unmarshal([]byte(render(t, true)), &got); err != nil {
			t.Fatal(err)
		}
		if got.Missing != 2 {
			t.Errorf("got %d missing, want 2", got.Missing)
		}
		if !slices.Equal(got.Findings, all) {
			t.Errorf("got %v, want %v", got.Findings, all)
		}
	})
}
