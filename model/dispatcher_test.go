package model_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"mp/model"
	"mp/ops"
	"mp/test/testenv"
)

// The compiler cannot check operations that are named by a string, and some run only on a GPU.
func TestNamedOperationsExistInDispatcher(t *testing.T) {
	places := findOperationNames(t)
	for _, name := range []string{"squeeze.dim", "chunk", "mp::fused_max_pool"} {
		if places[name] == "" {
			t.Errorf("the search of the sources missed %s", name)
		}
	}
	notATen := []string{"cast", "drop_path", "pad_same", "random", "scalar", "with_gradient"}
	for _, name := range model.Operations() {
		if !slices.Contains(notATen, name) {
			places[name] = "model.Operations"
		}
	}
	for _, name := range []string{"hardtanh_", "relu6_"} {
		places[name] = "the graph compiler's in-place steps"
	}
	t.Logf("%d operations", len(places))
	withCPUScope(t, func(s *ops.Scope) error {
		for name, place := range places {
			if !isInDispatcher(s, name) {
				t.Errorf("%s: libtorch has no operation %s", place, name)
			}
		}
		for _, name := range []string{"no_such_operation", "sum.no_such_overload", "mp::relu"} {
			if isInDispatcher(s, name) {
				t.Errorf("found %s, which does not exist", name)
			}
		}
		return nil
	})
}

// isInDispatcher passes more arguments than any operation takes. That is rejected after the look-up, so nothing runs.
func isInDispatcher(s *ops.Scope, name string) bool {
	err := s.Try(func(c *ops.Scope) { c.CallAll(name, make([]any, 99)...) })
	return err != nil && strings.Contains(err.Error(), "arguments, was given 99")
}

// findOperationNames maps each operation that the module calls outside tests to the position of one call.
func findOperationNames(t *testing.T) map[string]string {
	t.Helper()
	places := map[string]string{}
	files := token.NewFileSet()
	root := testenv.Root(t)
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && path != root && slices.Contains([]string{".git", "build", "testdata"}, entry.Name()):
			return filepath.SkipDir
		case filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for node := range ast.Preorder(file) {
			if name := parseOperationName(node); name != "" {
				places[name] = files.Position(node.Pos()).String()
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return places
}

// parseOperationName returns the string literal that node passes to the dispatcher, or "".
func parseOperationName(node ast.Node) string {
	call, ok := node.(*ast.CallExpr)
	if !ok || len(call.Args) == 0 {
		return ""
	}
	dispatchingMethods := []string{"Call", "CallAll", "call", "callMulti", "resizeSeparable", "tryFusedGPULayer"}
	method, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || !slices.Contains(dispatchingMethods, method.Sel.Name) {
		return ""
	}
	if _, wrapsNCCL := call.Args[len(call.Args)-1].(*ast.FuncLit); wrapsNCCL && method.Sel.Name == "call" {
		return ""
	}
	literal, ok := call.Args[0].(*ast.BasicLit)
	if !ok {
		return ""
	}
	name, _ := strconv.Unquote(literal.Value) // "" for a number
	return name
}
