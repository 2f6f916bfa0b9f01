package bench

import (
	"bytes"
	"io"
	"os"
	"strings"
	"testing"

	"mp/app/bench"
	"mp/cmd/cli"
)

func TestBenchRowsAsJSONAndTable(t *testing.T) {
	rows := []bench.Row{{Name: "conv1", Value: 12.5, Unit: "ms", Ratio: 1.25, Baseline: "library"}, {Name: "decode", Value: 20000, Unit: "images/s"}}
	var out bytes.Buffer
	e := cli.NewEnv(&out, io.Discard, os.LookupEnv)
	if err := printBench(e, rows); err != nil || !strings.Contains(out.String(), "1.25x  library") {
		t.Errorf("got %q, %v", out.String(), err)
	}
	out.Reset()
	e.JSON = true
	if err := printBench(e, rows); err != nil || !strings.Contains(out.String(), `{"name":"conv1","value":12.5,"unit":"ms","ratio":1.25,"peer":"library"}`) {
		t.Errorf("got %q, %v", out.String(), err)
	}
}
