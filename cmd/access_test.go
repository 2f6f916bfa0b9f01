package cmd

import (
	"fmt"
	"go/ast"
	"maps"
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
	"mp/run/web"
	"mp/worker"
)

// The ports of mp, named by the flags that open them.
const (
	coordinatorPort = "`mp coordinator --listen`"
	natsPort        = "`mp coordinator --nats-listen`"
	pagePort        = "`--http`"
	monitorPort     = "`--monitor`"
	workerPort      = "`mp worker --listen`"
)

// knownListeners maps each function that opens a port to that port, or to "" if the table need not
// list it.
func knownListeners() map[string]string {
	return map[string]string{
		"coordinator.New":      coordinatorPort,
		"nats.previousPort":    natsPort,
		"server.Listen":        pagePort,
		"health.Serve":         monitorPort,
		"worker.newPeerServer": workerPort,
		"client.Listen":        "", // a helper; its callers are listed
		"bench.listenForRing":  "", // local only, or in a benchmark's own network namespace
		"bench.measureTLS":     "", // likewise
	}
}

// accessRule is a row of the table: the roles that may use a call or route on a port.
type accessRule struct{ port, operation, roles string }

// roleNames lists the roles that are allowed, in the order of trust.Roles.
func roleNames(allowed func(trust.Role) bool) string {
	var all []string
	for _, r := range trust.Roles() {
		if allowed(r) {
			all = append(all, string(r))
		}
	}
	return strings.Join(all, ", ")
}

// listAccessRules derives the table's rows from the code. It fails the test if an RPC or a port is
// not covered.
func listAccessRules(t *testing.T, p *program) (all []accessRule) {
	t.Helper()
	add := func(port, who, format string, args ...any) {
		all = append(all, accessRule{port, fmt.Sprintf(format, args...), who})
	}
	every := roleNames(func(trust.Role) bool { return true })
	add(coordinatorPort, "anyone with a join token, or a certificate to renew", "a join")
	add(coordinatorPort, string(trust.Coordinator), "raft")
	calls := coordinator.Permissions()
	for _, method := range slices.Sorted(maps.Keys(calls)) {
		add(coordinatorPort, roleNames(func(r trust.Role) bool { return r == trust.Coordinator || slices.Contains(calls[method], r) }), "`%s`", method[1:])
	}
	add(natsPort, roleNames(func(r trust.Role) bool { return slices.Contains(server.NATSPublishers(), r) }), "publish metrics")
	add(natsPort, every, "read metrics")
	workerCalls := worker.Permissions()
	for _, method := range slices.Sorted(maps.Keys(workerCalls)) {
		add(workerPort, string(workerCalls[method]), "`%s`", method[1:])
	}
	for _, route := range web.Routes() {
		who := "anyone"
		if route.Access > web.Open {
			who = roleNames(func(r trust.Role) bool { return server.PageAccess(r) >= route.Access })
		}
		add(pagePort, who, "`%s`", route.Pattern)
	}
	for _, route := range p.findRoutes() {
		add(monitorPort, "anyone", "`%s`", route)
	}

	for _, file := range []protoreflect.FileDescriptor{mppb.File_mppb_mp_proto, mppb.File_mppb_attack_proto, mppb.File_mppb_coordinators_proto} {
		services := file.Services()
		for i := range services.Len() {
			for m := range methodNames(services.Get(i)) {
				_, onCoordinator := calls[m]
				if _, onWorker := workerCalls[m]; onCoordinator == onWorker {
					t.Errorf("%s is in the Permissions of a coordinator (%t) and of a worker (%t), want exactly one", m, onCoordinator, onWorker)
				}
			}
		}
	}
	known, found := knownListeners(), p.findListeners()
	for f := range found {
		if _, ok := known[f]; !ok {
			t.Errorf("%s opens a port: add its roles to listAccessRules, and list it in knownListeners", f)
		}
	}
	for f, port := range known {
		if !found[f] {
			t.Errorf("%s no longer opens a port: remove it from knownListeners", f)
		}
		if port != "" && !slices.ContainsFunc(all, func(a accessRule) bool { return a.port == port }) {
			t.Errorf("no access rule for %s", port)
		}
	}
	return all
}

// methodNames returns the full gRPC names of a service's methods.
func methodNames(s protoreflect.ServiceDescriptor) map[string]bool {
	all := map[string]bool{}
	for i := range s.Methods().Len() {
		all[fmt.Sprintf("/%s/%s", s.FullName(), s.Methods().Get(i).Name())] = true
	}
	return all
}

// findListeners returns the functions that refer to Listen, ListenPacket or a similar function of
// an imported package.
func (p *program) findListeners() map[string]bool {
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
				if pkg, ok := s.X.(*ast.Ident); ok && imported[pkg.Name] {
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

// The threat model lists every call, route and port with the roles that may use it.
func TestAccessIsDocumented(t *testing.T) {
	want := "| port | call, route or use | who may |\n|---|---|---|\n"
	for _, a := range listAccessRules(t, loadProgram(t)) {
		want += fmt.Sprintf("| %s | %s | %s |\n", a.port, a.operation, a.roles)
	}
	checkGeneratedBlock(t, "../protocol/trust/THREATS.md", "access", want)
}

// linesWithout returns the lines of text that other does not contain.
func linesWithout(text, other string) (rest string) {
	for line := range strings.Lines(text) {
		if !strings.Contains(other, line) {
			rest += line
		}
	}
	return rest
}
