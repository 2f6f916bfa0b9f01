package archtest

import (
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"slices"
)

// modePackage owns the permissions of files.
const modePackage = "internal/perm"

const whyModes = "files follow the umask and their folder's group, or are private: use " + modePackage

// modeLiteral matches an octal number that can be a file's mode.
var modeLiteral = regexp.MustCompile(`^0[oO]?[0-7]{3,4}$`)

// privateTempAllowlist returns the files that may create a private temporary file or folder outside the system's
// temporary folder, because it never becomes an ordinary one.
func privateTempAllowlist() []string {
	return []string{
		"app/admin/backup/restore.go", "coordinator/raftstore.go", "coordinator/restore.go", "data/container/spool.go",
		"data/pack/restore.go", "data/pack/version.go", "internal/fonts/fonts.go", "run/checkpoint/spool.go",
	}
}

// checkModes reports code that chooses permissions by itself.
func checkModes(f sourceFile, report reporter) {
	if f.pkg == modePackage || isTestSupport(f.pkg) {
		return
	}
	ast.Inspect(f.tree, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.BasicLit:
			if n.Kind == token.INT && modeLiteral.MatchString(n.Value) {
				report(f, "has the mode %s: %s", n.Value, whyModes)
			}
		case *ast.SelectorExpr:
			if slices.Contains([]string{"Chmod", "Fchmod", "Chown", "Fchown", "Lchown", "Umask", "ModePerm"}, n.Sel.Name) {
				report(f, "uses %s: %s", n.Sel.Name, whyModes)
			}
		case *ast.CallExpr:
			if createsPrivateTemp(n) && !slices.Contains(privateTempAllowlist(), f.name) {
				report(f, "uses %s outside the temporary folder: %s", types.ExprString(n.Fun), whyModes)
			}
		}
		return true
	})
}

// createsPrivateTemp reports whether call is os.MkdirTemp or os.CreateTemp in a folder other than the default.
func createsPrivateTemp(call *ast.CallExpr) bool {
	isTemp := slices.Contains([]string{"os.MkdirTemp", "os.CreateTemp"}, types.ExprString(call.Fun))
	return isTemp && types.ExprString(call.Args[0]) != `""`
}
