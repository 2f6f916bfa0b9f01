package archtest

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// sourceFile is a parsed Go file that is not a test.
type sourceFile struct {
	name    string // relative to the module root
	pkg     string // its directory; "" at the root
	imports []string
	tree    *ast.File
}

// parseTree parses the Go files of tree, except tests, nested modules, build outputs and hidden
// directories.
func parseTree(tree fs.FS) ([]sourceFile, error) {
	var files []sourceFile
	err := fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		base := path.Base(name)
		if d.IsDir() {
			isIgnored := strings.HasPrefix(base, ".") || slices.Contains([]string{"build", "testdata", "runs"}, base)
			if name != "." && isIgnored {
				return fs.SkipDir
			}
			if _, err := fs.Stat(tree, path.Join(name, "go.mod")); name != "." && err == nil { // a nested module
				return fs.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(base, ".go") || strings.HasSuffix(base, "_test.go") {
			return nil
		}
		text, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		parsed, err := parser.ParseFile(token.NewFileSet(), name, text, parser.ParseComments)
		if err != nil {
			return err
		}
		f := sourceFile{name: name, pkg: path.Dir(name), tree: parsed}
		if f.pkg == "." {
			f.pkg = ""
		}
		for _, i := range parsed.Imports {
			p, err := strconv.Unquote(i.Path.Value)
			if err != nil {
				return err
			}
			f.imports = append(f.imports, p)
		}
		files = append(files, f)
		return nil
	})
	return files, err
}

// findViolations returns one line, with the reason, for every violation of a rule.
func findViolations(files []sourceFile) []string {
	var violations []string
	report := func(f sourceFile, format string, args ...any) {
		violations = append(violations, f.name+" "+fmt.Sprintf(format, args...))
	}
	var handwritten []sourceFile
	for _, f := range files {
		checkImports(f, report)
		if ast.IsGenerated(f.tree) { // only the import rules apply to generated code
			continue
		}
		handwritten = append(handwritten, f)
		checkRestrictedNames(f, report)
		checkRunFiles(f, report)
		checkModes(f, report)
		for _, d := range f.tree.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && fn.Recv == nil && fn.Name.Name == "init" {
				report(f, "has an init function: %s", whyInit)
			}
		}
	}
	checkState(slices.DeleteFunc(slices.Clone(handwritten), func(f sourceFile) bool { return f.pkg == commandHarness }), report)
	checkErrors(handwritten, report)
	checkText(handwritten, report)
	return violations
}

// reporter records a violation in f.
type reporter func(f sourceFile, format string, args ...any)

// checkRestrictedNames reports forbidden uses of the process's arguments and environment, the
// global random generator, Glob and os.Rename.
func checkRestrictedNames(f sourceFile, report reporter) {
	importsRand := slices.Contains(f.imports, "math/rand") || slices.Contains(f.imports, "math/rand/v2")
	mayReadEnv := isCLI(f.pkg) || isTestSupport(f.pkg)
	ast.Inspect(f.tree, func(n ast.Node) bool {
		s, ok := n.(*ast.SelectorExpr)
		if !ok {
			return true
		}
		x, ok := s.X.(*ast.Ident)
		if !ok || x.Obj != nil { // a non-nil Obj is a variable that shadows the package
			return true
		}
		name := s.Sel.Name
		switch {
		case x.Name == "rand" && importsRand && !slices.Contains(seededRandNames(), name):
			report(f, "uses rand.%s: %s", name, whySeeded)
		case name == "Glob" && slices.Contains([]string{"filepath", "fs"}, x.Name) && f.pkg != commandHarness:
			report(f, "uses %s.Glob: %s", x.Name, whyGlob)
		case x.Name == "os" && name == "Rename" && !slices.Contains(renameAllowlist(), f.name):
			report(f, "uses os.Rename: %s", whyRename)
		case x.Name == "os" && slices.Contains(cliOnlyOSNames(), name):
			if isMainArgs := f.name == "main.go" && name == "Args"; !mayReadEnv && !isMainArgs {
				report(f, "uses os.%s: %s", name, whyCLIOnly)
			}
		}
		return true
	})
}
