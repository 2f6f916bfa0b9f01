package cmd

import (
	"flag"
	"fmt"
	"go/constant"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	client "github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/cmd/cli"
	"mp/run/metrics"
	"mp/run/metrics/prometheus"
	"mp/run/web"
)

// surfaceFile has one line for each stable interface that scripts, dashboards and job files may
// depend on.
const surfaceFile = "testdata/released/surface.txt"

var update = flag.Bool("update", false, "add new interfaces to "+surfaceFile+" (never remove any) and rewrite the generated documentation")

// Every interface of a release exists in all later releases under the same name, as
// docs/architecture.md guarantees.
func TestStableInterfacesAreKept(t *testing.T) {
	text, err := os.ReadFile(surfaceFile)
	if err != nil {
		t.Fatal(err)
	}
	recorded, current := strings.Split(strings.TrimSpace(string(text)), "\n"), listInterfaces(t)
	for _, line := range recorded {
		if !slices.Contains(current, line) {
			t.Errorf("removed: %s\nRemoving it breaks compatibility (docs/architecture.md): keep it alongside its replacement.", line)
		}
	}
	var added []string
	for _, line := range current {
		if !slices.Contains(recorded, line) {
			added = append(added, line)
		}
	}
	if len(added) == 0 {
		return
	}
	if !*update {
		t.Errorf("new stable interfaces: record them with go test ./cmd -run %s -update\n%s", t.Name(), strings.Join(added, "\n"))
		return
	}
	all := append(recorded, added...)
	slices.Sort(all)
	if err := os.WriteFile(surfaceFile, []byte(strings.Join(all, "\n")+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
}

// listInterfaces returns mp's stable interfaces, sorted: commands, flags and their variables, JSON
// fields, exit codes, metrics, NATS subjects, routes and Python functions.
func listInterfaces(t *testing.T) []string {
	t.Helper()
	var all []string
	add := func(format string, args ...any) { all = append(all, fmt.Sprintf(format, args...)) }
	p := loadProgram(t)

	var visit func(path string, c *cobra.Command)
	flags := func(path string, set *pflag.FlagSet) {
		set.VisitAll(func(f *pflag.Flag) {
			if f.Hidden || !cli.HasEnvVar(f) {
				return
			}
			name := "--" + f.Name
			if f.Shorthand != "" {
				name = "-" + f.Shorthand + " " + name
			}
			add("flag %s %s %s %s", path, name, f.Value.Type(), cli.EnvVarName(f.Name))
		})
	}
	visit = func(path string, c *cobra.Command) {
		path += " " + c.Name()
		add("verb %s", path)
		for field := range p.jsonFields(t, c) {
			add("json %s %s", path, field)
		}
		for _, child := range c.Commands() {
			visit(path, child)
		}
	}
	e := cli.NewEnv(io.Discard, io.Discard, os.LookupEnv)
	root := NewRoot(e)
	flags("mp", root.PersistentFlags())
	for _, c := range allCommands(root)[1:] {
		flags(c.CommandPath(), c.LocalNonPersistentFlags())
	}
	visit("mp", newHelpCommand(e))
	for _, v := range commands() {
		visit("mp", v.newCommand(e))
	}

	for _, page := range topics() {
		add("verb mp help %s", page.name)
	}
	for _, code := range p.constants("mp/internal/exitcode") {
		add("exit %s", code)
	}
	for name, subjects := range p.constants("mp/run/metrics/nats") {
		if strings.HasSuffix(name, "Subjects") {
			add("subject %s", constant.StringVal(subjects))
		}
	}
	events := map[string]bool{} // the schema of metrics.jsonl, mp watch --json and NATS messages
	addTypeFields(events, "", p.packages["mp/run/metrics"].Scope().Lookup("Event").Type(), nil)
	for field := range events {
		add("event %s", field)
	}
	for _, route := range p.findRoutes() {
		add("route %s", route)
	}
	for _, r := range web.Routes() {
		if !strings.HasSuffix(r.Pattern, "/") {
			add("route %s", r.Pattern)
		}
	}
	for _, m := range scrapeMetrics(t) {
		add("metric %s", m)
	}
	functions, err := exec.Command("python3", "testdata/released/python.py", "../python/mp_trainer").Output()
	if err != nil {
		t.Fatalf("list the functions of mp_trainer: %v", err)
	}
	for line := range strings.Lines(string(functions)) {
		add("python %s", strings.TrimSpace(line))
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// scrapeMetrics lists the Prometheus metrics of a coordinator and a worker, after events that set
// every metric.
func scrapeMetrics(t *testing.T) (all []string) {
	t.Helper()
	cluster := metrics.ClusterStats{Failures: map[string]uint64{"vanished": 1}, Jobs: []metrics.JobStats{{ID: "job-1", State: "running", Saved: time.Now()}}}
	worker := metrics.WorkerStats{GPU: &metrics.GPU{Busy: new(.5)}, Disks: make([]metrics.DiskStats, 1)}
	cluster.Disks = worker.Disks
	cluster.Deliveries = make([]metrics.DeliveryStats, 1)
	for _, source := range []prometheus.Source{{Cluster: func() metrics.ClusterStats { return cluster }}, {Worker: func() metrics.WorkerStats { return worker }}} {
		r := prometheus.New("v1", source)
		sink, at := r.Sink("job-1"), time.Now()
		for _, e := range []metrics.Event{
			{Start: &metrics.Start{}}, {Step: &metrics.Step{Epoch: 1, Update: 1}}, {Step: &metrics.Step{Epoch: 1, Update: 2, GradientNorm: 1, LossScale: 1024, SkippedSteps: 1}},
			{Epoch: &metrics.Epoch{Update: 2}}, {Validation: &metrics.Validation{Best: true}},
			{View: &metrics.View{Members: make([]metrics.ViewMember, 1), Warning: true, DetectSeconds: 1}}, {View: &metrics.View{RecoverSeconds: 1}},
			{Worker: &metrics.Worker{GPU: worker.GPU, StepTime: &metrics.StepTime{}}},
		} {
			at = at.Add(time.Second)
			e.Time = at
			sink.Emit(e)
		}
		families, err := r.Gather()
		if err != nil {
			t.Fatal(err)
		}
		shown := map[string]bool{}
		for _, f := range families {
			shown[f.GetName()] = true
			line := f.GetName() + " " + strings.ToLower(f.GetType().String())
			for _, l := range f.GetMetric()[0].GetLabel() {
				line += " " + l.GetName()
			}
			if strings.HasPrefix(line, "mp_") { // skip the Go runtime and process metrics
				all = append(all, line)
			}
		}
		descs := make(chan *client.Desc, 1000)
		r.Describe(descs)
		close(descs)
		for d := range descs {
			if _, name, _ := strings.Cut(d.String(), `"`); strings.HasPrefix(name, "mp_") && !shown[name[:strings.Index(name, `"`)]] {
				t.Errorf("no event or fact above sets %s", d)
			}
		}
	}
	return all
}
