package cmd

import (
	"fmt"
	"go/ast"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"mp/coordinator"
	"mp/coordinator/server"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/web"
	"mp/worker"
)

// The ports of mp, by the flags that open them.
const (
	coordinatorPort = "`mp coordinator --listen`"
	natsPort        = "`mp coordinator --nats-listen`"
	pagePort        = "`--http`"
	monitorPort     = "`--monitor`"
	workerPort      = "`mp worker --listen`"
)

// openers are the functions that open ports. The last ones open none that the table has to name.
func openers() map[string]string {
	return map[string]string{
		"coordinator.New": coordinatorPort,
		"nats.lastPort":   natsPort,
		"server.Listen":   pagePort,
		"health.Serve":    monitorPort,
		"worker.listen":   workerPort,
		"client.Listen":   "", // for its callers
		"bench.joinRing":  "", // of this machine, while a benchmark runs
	}
}

// access is a line of the table: who may use what at a port.
type access struct{ port, what, who string }

// namesOf lists roles in the order in which trust has them.
func namesOf(may func(trust.Role) bool) string {
	var all []string
	for _, r := range trust.Roles() {
		if may(r) {
			all = append(all, string(r))
		}
	}
	return strings.Join(all, ", ")
}

// accesses lists what the program answers, and whom.
func accesses(t *testing.T, p *program) (all []access) {
	t.Helper()
	add := func(port, who, format string, args ...any) {
		all = append(all, access{port, fmt.Sprintf(format, args...), who})
	}
	every := namesOf(func(trust.Role) bool { return true })
	add(coordinatorPort, "anyone with a join token, or a certificate to renew", "a join")
	add(coordinatorPort, string(trust.Coordinator), "raft")
	calls := coordinator.Permissions()
	for _, method := range slices.Sorted(maps.Keys(calls)) {
		add(coordinatorPort, namesOf(func(r trust.Role) bool { return r == trust.Coordinator || slices.Contains(calls[method], r) }), "`%s`", method[1:])
	}
	add(natsPort, namesOf(func(r trust.Role) bool { return slices.Contains(server.NATSPublishers(), r) }), "publish metrics")
	add(natsPort, every, "read metrics")
	ofWorker := worker.Permissions()
	for _, method := range slices.Sorted(maps.Keys(ofWorker)) {
		add(workerPort, string(ofWorker[method]), "`%s`", method[1:])
	}
	for _, route := range web.Routes() {
		who := "anyone"
		if route.Access > web.Open {
			who = namesOf(func(r trust.Role) bool { return server.PageAccess(r) >= route.Access })
		}
		add(pagePort, who, "`%s`", route.Pattern)
	}
	for _, route := range p.routes() {
		add(monitorPort, "anyone", "`%s`", route)
	}

	for _, file := range []protoreflect.FileDescriptor{mppb.File_mppb_mp_proto, mppb.File_mppb_attack_proto, mppb.File_mppb_coordinators_proto} {
		services := file.Services()
		for i := range services.Len() {
			for m := range methodsOf(services.Get(i)) {
				_, here := calls[m]
				if _, there := ofWorker[m]; here == there {
					t.Errorf("%s is in the Permissions of a coordinator (%t) and of a worker (%t), want one of them", m, here, there)
				}
			}
		}
	}
	known, found := openers(), p.openers()
	for f := range found {
		if _, ok := known[f]; !ok {
			t.Errorf("%s opens a port: say in accesses who may use it, and name it in openers", f)
		}
	}
	for f, port := range known {
		if !found[f] {
			t.Errorf("%s opens no port any more: take it out of openers", f)
		}
		if port != "" && !slices.ContainsFunc(all, func(a access) bool { return a.port == port }) {
			t.Errorf("nothing says who may use %s", port)
		}
	}
	return all
}

// methodsOf are the full names of a service's calls, as gRPC has them.
func methodsOf(s protoreflect.ServiceDescriptor) map[string]bool {
	all := map[string]bool{}
	for i := range s.Methods().Len() {
		all[fmt.Sprintf("/%s/%s", s.FullName(), s.Methods().Get(i).Name())] = true
	}
	return all
}

// openers are the functions that name Listen, ListenPacket or the like of an imported package.
func (p *program) openers() map[string]bool {
	listens := regexp.MustCompile(`^Listen($|[A-Z])`)
	all := map[string]bool{}
	for _, f := range p.files {
		imported := map[string]bool{}
		for _, i := range f.Imports {
			if name, err := strconv.Unquote(i.Path.Value); err == nil {
				imported[path.Base(name)] = true
			}
			if i.Name != nil {
				imported[i.Name.Name] = true
			}
		}
		for _, d := range f.Decls {
			ast.Inspect(d, func(n ast.Node) bool {
				s, ok := n.(*ast.SelectorExpr)
				if !ok || !listens.MatchString(s.Sel.Name) {
					return true
				}
				if of, ok := s.X.(*ast.Ident); ok && imported[of.Name] {
					name := "a variable"
					if d, ok := d.(*ast.FuncDecl); ok {
						name = d.Name.Name
					}
					all[f.Name.Name+"."+name] = true
				}
				return true
			})
		}
	}
	return all
}

// SECURITY.md lists every call, route and port with those who may use it.
func TestAccessIsDocumented(t *testing.T) {
	const file, begin, end = "../SECURITY.md", "<!-- begin: access -->\n", "<!-- end: access -->"
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, ok := strings.Cut(string(text), begin)
	got, after, closed := strings.Cut(rest, end)
	if !ok || !closed {
		t.Fatalf("%s has no table between %q and %q", file, begin, end)
	}
	want := "| port | call, route or use | who may |\n|---|---|---|\n"
	for _, a := range accesses(t, readProgram(t)) {
		want += fmt.Sprintf("| %s | %s | %s |\n", a.port, a.what, a.who)
	}
	if *update {
		if err := os.WriteFile(file, []byte(before+begin+want+end+after), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if got != want {
		t.Errorf("%s has another table than follows from the code. If the code is right, run go test ./cmd -run %s -update\nmissing:\n%soutdated:\n%s",
			file, t.Name(), linesWithout(want, got), linesWithout(got, want))
	}
}

// linesWithout are the lines of a text that another does not have.
func linesWithout(text, other string) (rest string) {
	for line := range strings.Lines(text) {
		if !strings.Contains(other, line) {
			rest += line
		}
	}
	return rest
}
