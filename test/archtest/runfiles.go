package archtest

import (
	"go/ast"
	"go/types"
)

// runFileOwners maps expressions that name or parse a run's files to the set of packages that may have them.
func runFileOwners() map[string]string {
	return map[string]string{
		`"job.yaml"`:      "internal/rundir deploy", // the latter names a ConfigMap key
		`"run.json"`:      "internal/rundir",
		`"verify.json"`:   "internal/rundir",
		`"events.jsonl"`:  "internal/rundir",
		`"metrics.jsonl"`: "internal/rundir",
		"job.RunFile":     "run app/launch", // the latter layers flags over a resumed job
		"metrics.Salvage": "run",

		"result.Read":       "run/stored",
		"result.ReadOutput": "run/stored",
		"run.Outline":       "run/stored",
		"run.SpecIn":        "run/stored",
		"run.Events":        "run/stored app/drill app/doctor/gpureport",                              // the latter check single events of their own runs
		"metrics.History":   "run/stored run/web run/metrics/... app/verify app/admin/watch cmd/jobs", // the others follow growing logs, or replay them
	}
}

const whyRunFiles = "commands must agree on what a run is: use run/stored"

// checkRunFiles reports code that reads a run directory by itself.
func checkRunFiles(f sourceFile, report reporter) {
	owners := runFileOwners()
	ast.Inspect(f.tree, func(n ast.Node) bool {
		switch n.(type) {
		case *ast.BasicLit, *ast.SelectorExpr:
			text := types.ExprString(n.(ast.Expr))
			if set, isOwned := owners[text]; isOwned && !matches(set, f.pkg) {
				report(f, "uses %s: %s", text, whyRunFiles)
			}
		}
		return true
	})
}
