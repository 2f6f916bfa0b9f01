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

// The tables and the why... explanations are in rules.go. A rule lists a package's allowed imports
// from this module (internal) and from others (external). folders orders the top-level folders,
// lowest layer first. pureCode lists the imports that side-effect-free code must not use.
// commandHarness is the package that runs commands in tests. checkState, checkErrors and checkText
// report mutable package variables, errors not marked as bad input, and code that matches on
// message text.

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

// checkImports reports the imports of f that violate a rule.
func checkImports(f sourceFile, report reporter) {
	all := packageRules()
	i := slices.IndexFunc(all, func(r rule) bool { return r.path == f.pkg })
	if i < 0 {
		report(f, "is in a package without a rule: add a row to packageRules() that lists what %s may import and why", f.pkg)
		return
	}
	if folderRank(f.pkg) < 0 {
		report(f, "is in a top-level folder that folders() does not list")
	}
	r := all[i]
	for _, p := range f.imports {
		if violation := importViolation(f, r, p); violation != "" {
			report(f, "%s", violation)
		}
		for _, where := range []string{f.name, f.pkg} {
			if slices.Contains(pureCode()[where], p) {
				report(f, "imports %s: %s", p, whyPure)
			}
		}
		if !slices.Contains(cliPackages(), f.pkg) && slices.Contains(cliOnlyImports(), p) {
			report(f, "imports %s: %s", p, whyCLIOnly)
		}
	}
}

// importViolation describes how the import of p by f violates the package's rule r or the layering. It returns "" if p is allowed.
func importViolation(f sourceFile, r rule, p string) string {
	violation := func(why string) string { return fmt.Sprintf("imports %s: %s", p, why) }
	if p == "C" {
		if slices.Contains(cgoPackages(), f.pkg) {
			return ""
		}
		return `imports "C": ` + whyC
	}
	pkg, inModule := strings.CutPrefix(p, module+"/")
	if !inModule {
		host, _, _ := strings.Cut(p, "/")
		if isThirdParty := strings.Contains(host, "."); isThirdParty && !matchesAny(r.external, p) {
			return violation(r.reason)
		}
		return ""
	}
	isTestCode := slices.Contains(testOnlyPackages(), f.pkg)
	mayImportInternal := f.pkg != "" && f.pkg != badInputPackage
	switch {
	case slices.Contains(testOnlyPackages(), pkg) && !isTestCode:
		return fmt.Sprintf("imports %s, which is for tests only", p)
	case slices.Contains(commandPackages(), pkg) && !mayImportCommands(f.pkg, pkg):
		return violation(whyCommands)
	case folderRank(pkg) == 0 && mayImportInternal:
		return ""
	case !matchesAny(r.internal, pkg):
		return violation(r.reason)
	case !isTestCode && folderRank(pkg) > folderRank(f.pkg): // even if the rule allows it
		return violation(whyFolders)
	}
	return ""
}

// folderRank returns the index of a package's layer in folders(), or -1 if it is not
// listed.
func folderRank(pkg string) int {
	for dir := pkg; dir != "."; dir = path.Dir(dir) {
		if rank := slices.Index(folders(), dir); rank >= 0 {
			return rank
		}
	}
	return -1
}

// matchesAny reports whether p matches an entry of list, which is a path or a pattern that ends in
// "...".
func matchesAny(list []string, p string) bool {
	return slices.ContainsFunc(list, func(entry string) bool {
		prefix, ok := strings.CutSuffix(entry, "...")
		if !ok {
			return p == entry
		}
		return strings.HasPrefix(p, prefix) || p == strings.TrimSuffix(prefix, "/")
	})
}

// checkRestrictedNames reports forbidden uses of the process's arguments and environment, the
// global random generator, Glob and os.Rename.
func checkRestrictedNames(f sourceFile, report reporter) {
	importsRand := slices.Contains(f.imports, "math/rand") || slices.Contains(f.imports, "math/rand/v2")
	mayReadEnv := slices.Contains(cliPackages(), f.pkg) || slices.Contains(testOnlyPackages(), f.pkg)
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
