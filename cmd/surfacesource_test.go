package cmd

import (
	"cmp"
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"os/exec"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// program is the module's type-checked source, for properties that cannot be queried at run time.
// Packages of other modules are empty except for stubs, so expressions that depend on them have no
// type.
type program struct {
	fset      *token.FileSet
	info      *types.Info
	packages  map[string]*types.Package
	files     []*ast.File
	functions map[types.Object]*ast.FuncDecl
}

// stubs returns minimal source for the external types that the analysis needs.
func stubs() map[string]string {
	return map[string]string{
		"time":                   "package time; type Time struct{}; type Duration int64; func (Time) MarshalText()",
		"encoding/json":          "package json; type RawMessage []byte; func (RawMessage) MarshalJSON()",
		"github.com/spf13/cobra": "package cobra; type Command struct{}",
	}
}

// listTemplate makes go list print each package of the module with its files, in dependency order.
// Because go list finds the files, the test's cached result stays valid when only other tests
// change.
const listTemplate = `{{if .Module}}{{if .Module.Main}}{{.ImportPath}}{{range .GoFiles}}{{"\t"}}{{$.Dir}}/{{.}}{{end}}{{range .CgoFiles}}{{"\t"}}{{$.Dir}}/{{.}}{{end}}{{end}}{{end}}`

// loadProgram reads package mp/cmd and all that it imports of the module.
func loadProgram(t *testing.T) *program {
	t.Helper()
	p := &program{fset: token.NewFileSet(), packages: map[string]*types.Package{}, functions: map[types.Object]*ast.FuncDecl{},
		info: &types.Info{Types: map[ast.Expr]types.TypeAndValue{}, Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}}}
	list, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", listTemplate, "mp/cmd").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	for line := range strings.Lines(string(list)) {
		words := strings.Split(strings.TrimSpace(line), "\t")
		var files []*ast.File
		for _, name := range words[1:] {
			f, err := parser.ParseFile(p.fset, name, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, f)
		}
		p.typeCheck(words[0], files...)
		p.files = append(p.files, files...)
	}
	for _, f := range p.files {
		for _, d := range f.Decls {
			if d, ok := d.(*ast.FuncDecl); ok && d.Body != nil {
				p.functions[p.info.Defs[d.Name]] = d
			}
		}
	}
	return p
}

// typeCheck type-checks a package. It ignores errors, which come from the empty external packages.
func (p *program) typeCheck(path string, files ...*ast.File) {
	c := types.Config{Importer: p, FakeImportC: true, Error: func(error) {}}
	p.packages[path], _ = c.Check(path, p.fset, files, p.info)
}

// Import returns a package of the module, which is already loaded, or a stub for an external one.
func (p *program) Import(path string) (*types.Package, error) {
	if p.packages[path] == nil {
		var files []*ast.File
		if text, ok := stubs()[path]; ok {
			f, err := parser.ParseFile(p.fset, path, text, 0)
			if err != nil {
				return nil, err
			}
			files = append(files, f)
		}
		p.typeCheck(path, files...)
	}
	return p.packages[path], nil
}

// jsonFields returns the fields that a command can print as JSON: those of every argument of
// PrintJSON that is reachable from its RunE.
func (p *program) jsonFields(t *testing.T, command *cobra.Command) map[string]bool {
	t.Helper()
	found, seen := map[string]bool{}, map[types.Object]bool{}
	var visit func(n ast.Node) bool
	reach := func(o types.Object) {
		if f := p.functions[o]; f != nil && !seen[o] && !isCommandConstructor(o) {
			seen[o] = true
			ast.Inspect(f, visit)
		}
	}
	visit = func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.Ident:
			reach(p.info.Uses[n])
		case *ast.CompositeLit: // the methods of a value that is built here may be called through an interface
			if t, ok := p.info.TypeOf(n).(*types.Named); ok {
				for m := range t.Methods() {
					reach(m)
				}
			}
		case *ast.CallExpr:
			if f, ok := n.Fun.(*ast.SelectorExpr); ok && f.Sel.Name == "PrintJSON" {
				p.addExprFields(found, n.Args[0])
			}
		}
		return true
	}
	ast.Inspect(p.findRunE(t, command), visit)
	return found
}

// isCommandConstructor reports whether a function returns commands. Their RunE is not part of the
// caller's behavior.
func isCommandConstructor(o types.Object) bool {
	for v := range o.Type().(*types.Signature).Results().Variables() {
		if strings.HasSuffix(v.Type().String(), "cobra.Command") {
			return true
		}
	}
	return false
}

// findRunE returns the syntax tree of a command's RunE.
func (p *program) findRunE(t *testing.T, command *cobra.Command) (found ast.Node) {
	t.Helper()
	f := runtime.FuncForPC(reflect.ValueOf(command.RunE).Pointer())
	file, line := f.FileLine(f.Entry())
	for _, tree := range p.files {
		name := p.fset.Position(tree.Pos()).Filename
		if strings.HasSuffix(name, file[strings.LastIndex(file, "/cmd/"):]) { // the build may trim the start of file
			ast.Inspect(tree, func(n ast.Node) bool {
				switch n.(type) {
				case *ast.FuncLit, *ast.FuncDecl:
					if p.fset.Position(n.Pos()).Line == line {
						found = n
					}
				}
				return true
			})
		}
	}
	if found == nil {
		t.Fatalf("%s: no function at %s:%d", command.Name(), file, line)
	}
	return found
}

// addExprFields adds the path and kind of each field in the JSON encoding of x.
func (p *program) addExprFields(to map[string]bool, x ast.Expr) {
	m, literal := x.(*ast.CompositeLit)
	if t, ok := p.info.TypeOf(x).(*types.Map); ok && literal {
		for _, e := range m.Elts {
			pair, value := e.(*ast.KeyValueExpr), t.Elem()
			if types.IsInterface(value) {
				value = p.info.TypeOf(pair.Value)
			}
			addTypeFields(to, constant.StringVal(p.info.Types[pair.Key].Value), value, nil)
		}
		return
	}
	addTypeFields(to, "", p.info.TypeOf(x), nil)
}

// addTypeFields adds the path and kind of each field in the JSON encoding of t. enclosing has the
// types that contain t, to detect recursion.
func addTypeFields(to map[string]bool, path string, t types.Type, enclosing []types.Type) {
	add := func(kind string) {
		if path != "" {
			to[path+" "+kind] = true
		}
	}
	if t == nil || slices.Contains(enclosing, t) { // an external or recursive type
		add("any")
		return
	}
	enclosing = append(enclosing, t)
	basic, _ := t.Underlying().(*types.Basic)
	if n, ok := types.Unalias(t).(*types.Named); ok {
		for m := range n.Methods() {
			if m.Name() == "MarshalText" {
				add("string")
				return
			}
			if m.Name() == "MarshalJSON" && basic == nil {
				add("any")
				return
			}
		}
	}
	switch u := t.Underlying().(type) {
	case *types.Pointer:
		addTypeFields(to, path, u.Elem(), enclosing)
	case *types.Slice:
		addTypeFields(to, path+"[]", u.Elem(), enclosing)
	case *types.Array:
		addTypeFields(to, path+"[]", u.Elem(), enclosing)
	case *types.Map:
		addTypeFields(to, path+".*", u.Elem(), enclosing)
	case *types.Struct:
		for i := range u.NumFields() {
			f := u.Field(i)
			name, _, _ := strings.Cut(reflect.StructTag(u.Tag(i)).Get("json"), ",")
			if name == "-" || !f.Exported() {
				continue
			}
			if name == "" && f.Embedded() {
				addTypeFields(to, path, f.Type(), enclosing)
			} else {
				addTypeFields(to, strings.TrimPrefix(path+"."+cmp.Or(name, f.Name()), "."), f.Type(), enclosing)
			}
		}
	case *types.Basic:
		switch i := u.Info(); {
		case i&types.IsString != 0:
			add("string")
		case i&types.IsBoolean != 0:
			add("boolean")
		case i&types.IsNumeric != 0:
			add("number")
		default:
			add("any")
		}
	default:
		add("any")
	}
}

// findRoutes returns the constant patterns that are registered with a mux, except subtree patterns.
// It does not include web.Routes.
func (p *program) findRoutes() (all []string) {
	for _, f := range p.files {
		ast.Inspect(f, func(n ast.Node) bool {
			if call, ok := n.(*ast.CallExpr); ok && len(call.Args) == 2 {
				s, ok := call.Fun.(*ast.SelectorExpr)
				v := p.info.Types[call.Args[0]].Value
				isHandle := ok && strings.HasPrefix(s.Sel.Name, "Handle")
				if isHandle && v != nil && !strings.HasSuffix(constant.StringVal(v), "/") {
					all = append(all, constant.StringVal(v))
				}
			}
			return true
		})
	}
	return all
}

// constants returns the constants of a package by name.
func (p *program) constants(path string) map[string]constant.Value {
	all, scope := map[string]constant.Value{}, p.packages[path].Scope()
	for _, name := range scope.Names() {
		if c, ok := scope.Lookup(name).(*types.Const); ok {
			all[name] = c.Val()
		}
	}
	return all
}
