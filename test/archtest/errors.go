package archtest

import (
	"go/ast"
	"go/token"
	"strings"
)

// marker is the package that marks errors of bad input.
const marker = "internal/badinput"

const whyMarked = "what is wrong with the input must end mp with exit code 64: make it with badinput.New, or give its reason in unmarked()"

// unmarked are the exported errors that are not marked as bad input, by the reason.
func unmarked() map[string][]string {
	return map[string][]string{
		"its callers wrap it together with job.ErrConfig": {"protocol/trust.ErrToken", "protocol/trust.ErrSecret", "protocol/trust.ErrRefused"},
		"it ends a loop, and is never returned":           {"internal/textfile.ErrStop"},
		"another try may succeed":                         {"internal/atomicfile.ErrBusy", "internal/transfer.ErrChecksum"},
		"it answers a request, and ends no process": {"coordinator/files.ErrBadName", "coordinator/files.ErrTaken", "coordinator/files.ErrOffset", "coordinator/files.ErrBusy", "web.ErrRefused",
			"coordinator/membership.ErrCommand", "coordinator/membership.ErrStale", "coordinator/membership.ErrUnknown", "coordinator/membership.ErrState", "coordinator/membership.ErrJob", "coordinator/membership.ErrRefused"},
		"the program caused it, not who started it":                {"web.ErrConfig", "allreduce/rpc.ErrConfig", "ops/pixel.ErrArgument", "allreduce.ErrLength", "allreduce.ErrTooLong"},
		"the machine, the network or other processes caused it":    {"ops.ErrOutOfMemory", "ops.ErrDevice", "ops/nvml.ErrNoDriver", "allreduce.ErrBroken", "protocol/client.ErrForeign", "protocol/localuser.ErrUnknown", "protocol/trust.ErrOtherCluster", "attack/remote.ErrNobody", "localcluster.ErrNotBegun", "cmd/doctor/devicecheck.ErrDiffers"},
		"training itself caused it":                                {"worker.ErrDiverged", "allreduce.ErrNotFinite", "model/optim.ErrScaleCollapsed"},
		"it is no failure: something has ended as it was asked to": {"worker.ErrStopped", "worker.ErrDrained", "localcluster.ErrDrained", "coordinator.ErrCrash", "data/loader.ErrEnd", "report/chart.ErrEmpty"},
	}
}

// checkErrors finds exported errors that are neither marked as bad input nor listed. It returns those that are not marked.
func checkErrors(files []source, report reporter) map[string]bool {
	listed, found := map[string]bool{}, map[string]bool{}
	for _, names := range unmarked() {
		for _, name := range names {
			listed[name] = true
		}
	}
	for _, f := range files {
		for _, d := range f.tree.Decls {
			g, ok := d.(*ast.GenDecl)
			if !ok || g.Tok != token.VAR {
				continue
			}
			for _, s := range g.Specs {
				v := s.(*ast.ValueSpec)
				for i, name := range v.Names {
					if !strings.HasPrefix(name.Name, "Err") || i < len(v.Values) && isMarked(v.Values[i]) {
						continue
					}
					full := f.pkg + "." + name.Name
					found[full] = true
					if !listed[full] {
						report(f, "has an error %s without a mark: %s", name.Name, whyMarked)
					}
				}
			}
		}
	}
	return found
}

// isMarked says whether a value is made by badinput.New.
func isMarked(value ast.Expr) bool {
	call, ok := value.(*ast.CallExpr)
	if !ok {
		return false
	}
	s, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return false
	}
	x, ok := s.X.(*ast.Ident)
	return ok && x.Name == "badinput" && s.Sel.Name == "New"
}
