package archtest

import (
	"go/ast"
	"go/token"
	"strings"
)

// badInputPackage marks errors as caused by bad input.
const badInputPackage = "internal/badinput"

const whyMarked = "bad input must make mp fail with exit code 64: create the error with badinput.New, or list it with a reason in unmarked()"

// unmarked returns the exported errors that are not marked as bad input, grouped by reason.
func unmarked() map[string][]string {
	return map[string][]string{
		"its callers wrap it together with job.ErrConfig": {"protocol/trust.ErrToken", "protocol/trust.ErrSecret", "protocol/trust.ErrRefused"},
		"it ends a loop, and is never returned":           {"internal/textfile.ErrStop"},
		"its caller ignores the file":                     {"data/layout/reading.ErrYOLOFile"},
		"it reports a bug, not bad input":                 {"app/bench.ErrConvMismatch"},
		"a retry may succeed":                             {"internal/atomicfile.ErrBusy", "internal/transfer.ErrChecksum"},
		"it fails a request, not the process": {
			"run/metrics/mlflow.ErrRefused",
			"coordinator/files.ErrBadName", "coordinator/files.ErrCheckpointExists", "coordinator/files.ErrOffset", "coordinator/files.ErrBusy", "run/web.ErrRefused",
			"coordinator/membership.ErrCommand", "coordinator/membership.ErrStale", "coordinator/membership.ErrUnknown",
			"coordinator/membership.ErrState", "coordinator/membership.ErrJob", "coordinator/membership.ErrRefused",
		},
		"it is a programming error": {
			"run/web.ErrConfig", "allreduce/rpc.ErrConfig", "ops/pixel.ErrArgument", "allreduce.ErrLength", "allreduce.ErrTooLong",
		},
		"the machine, the network or another process caused it": {
			"ops.ErrOutOfMemory", "ops.ErrDevice", "ops/nvml.ErrNoDriver", "allreduce.ErrBroken", "protocol/client.ErrNotCoordinator",
			"internal/localuser.ErrUnknown", "protocol/trust.ErrOtherCluster", "attack/remote.ErrNoWorkers", "app/localcluster.ErrNotStarted",
			"app/doctor/devicecheck.ErrDiffers", "app/faultcluster.ErrCannotMount", "app/faultcluster.ErrNoNamespaces",
			"app/doctor/gpureport.ErrFailed", "model/gpucheck.ErrWrongResults", "run/checkpoint.ErrNoRoomForEMA",
		},
		"training diverged": {"worker.ErrDiverged", "allreduce.ErrNotFinite", "model/optim.ErrScaleCollapsed"},
		"it signals an expected stop, not a failure": {
			"worker.ErrStopped", "worker.ErrDrained", "internal/exitcode.ErrDrained", "coordinator.ErrCrash", "data/loader.ErrEnd", "internal/chart.ErrEmpty",
		},
	}
}

// checkErrors reports exported errors that are neither marked as bad input nor listed in unmarked.
// It returns all unmarked errors.
func checkErrors(files []sourceFile, report reporter) map[string]bool {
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
						report(f, "has an error %s that is not marked as bad input: %s", name.Name, whyMarked)
					}
				}
			}
		}
	}
	return found
}

// isMarked reports whether value is a call of badinput.New.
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
