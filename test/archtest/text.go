package archtest

import (
	"go/ast"
	"go/token"
	"regexp"
	"slices"
	"strconv"
)

// legacyTextPackage may match mp's own messages.
const legacyTextPackage = "internal/legacytext"

const whyText = "rewording a message must not change behavior: use a typed field or errors.Is, decode the text of released versions in " +
	legacyTextPackage + ", or list text that is not mp's own in matchableTexts()"

// matchableTexts returns the phrases that code may search for, grouped by reason.
func matchableTexts() map[string][]string {
	return map[string][]string{
		"a library, another program or the system writes it": {"parse failed of process output", "autograd::engine::evaluate_function: ",
			"Error while dialing: ", "message larger than max", "local error", "remote error", "remote error: tls:", "Plaintext passwords", "no space left",
			"terminate called ", "unable to find an engine", " error: ", "go build", "is up to date.\n", "Invalid Host header", "Python 3.%d"},
		"it is part of a protocol or file format": {"version https://git-lfs", "model name", "oom_kill ", "bytes ", "Bearer ", "INFO {", "mp part\n",
			"System Volume Information", "\nmodel: "},
		"it is the name of a command or worker":           {"mp ", "mp worker: ", "worker ", "worker 3"},
		"a drill tests that a message contains it":        {"free up space", "is damaged: record"},
		"it is only cut from a message that is displayed": {"read ", "; rebuild"},
	}
}

// checkText reports code that searches any string for a phrase, or a message for a word. It returns
// the texts that it found. A string that is not a message may be searched for a named constant.
func checkText(files []sourceFile, report reporter) map[string]bool {
	seen, allowed := map[string]bool{}, map[string]bool{}
	for _, texts := range matchableTexts() {
		for _, text := range texts {
			allowed[text] = true
		}
	}
	word, phrase := regexp.MustCompile(`\pL\pL`), regexp.MustCompile(`\pL\pL[:;,]? | \pL\pL`)
	for _, f := range files {
		if f.pkg == legacyTextPackage || isTestSupport(f.pkg) {
			continue
		}
		ast.Inspect(f.tree, func(n ast.Node) bool {
			subject, patterns := parseTextMatch(n)
			if isMessage(subject) {
				patterns = append(slices.Clone(patterns), constantValues(patterns)...)
			}
			for _, text := range stringsIn(patterns) {
				if phrase.MatchString(text) || isMessage(subject) && word.MatchString(text) {
					if seen[text] = true; !allowed[text] {
						report(f, "matches the text %q: %s", text, whyText)
					}
				}
			}
			return true
		})
	}
	return seen
}

// parseTextMatch returns the subject and patterns of a string search or comparison. patterns is
// empty for any other node.
func parseTextMatch(n ast.Node) (subject ast.Expr, patterns []ast.Expr) {
	searches := []string{"Contains", "HasPrefix", "HasSuffix", "Cut", "CutPrefix", "CutSuffix", "TrimPrefix", "TrimSuffix", "Index", "LastIndex",
		"Split", "SplitN", "Replace", "ReplaceAll", "EqualFold"}
	switch n := n.(type) {
	case *ast.BinaryExpr:
		if n.Op == token.EQL || n.Op == token.NEQ {
			return n.X, []ast.Expr{n.Y}
		}
	case *ast.CaseClause:
		return nil, slices.DeleteFunc(slices.Clone(n.List), func(e ast.Expr) bool { _, isLiteral := e.(*ast.BasicLit); return !isLiteral })
	case *ast.CallExpr:
		pkg, name := qualifiedName(n.Fun)
		isSearch := (pkg == "strings" || pkg == "bytes") && slices.Contains(searches, name)
		isScan := pkg == "fmt" && name == "Sscanf"
		if (isSearch || isScan) && len(n.Args) >= 2 {
			return n.Args[0], n.Args[1:2]
		}
	}
	return nil, nil
}

// qualifiedName splits an expression of the form pkg.name. It returns empty strings for any other.
func qualifiedName(e ast.Expr) (pkg, name string) {
	if s, ok := e.(*ast.SelectorExpr); ok {
		if x, ok := s.X.(*ast.Ident); ok {
			return x.Name, s.Sel.Name
		}
	}
	return "", ""
}

// isMessage reports whether an expression is the text of an error, an event or a reason.
func isMessage(e ast.Expr) bool {
	if call, ok := e.(*ast.CallExpr); ok {
		e = call.Fun
	}
	s, ok := e.(*ast.SelectorExpr)
	return ok && slices.Contains([]string{"Error", "Text", "Reason", "Advice", "Waiting", "Message"}, s.Sel.Name)
}

// stringsIn returns the string literals among expressions, and in their concatenations and conversions.
func stringsIn(expressions []ast.Expr) (texts []string) {
	for _, e := range expressions {
		switch e := e.(type) {
		case *ast.BasicLit:
			if text, err := strconv.Unquote(e.Value); err == nil {
				texts = append(texts, text)
			}
		case *ast.BinaryExpr:
			if e.Op == token.ADD {
				texts = append(texts, stringsIn([]ast.Expr{e.X, e.Y})...)
			}
		case *ast.CallExpr:
			if _, isConversion := e.Fun.(*ast.ArrayType); isConversion {
				texts = append(texts, stringsIn(e.Args)...)
			}
		}
	}
	return texts
}

// constantValues returns the definitions of the expressions that name an untyped constant of the same file.
func constantValues(expressions []ast.Expr) (values []ast.Expr) {
	for _, e := range expressions {
		name, ok := e.(*ast.Ident)
		if !ok || name.Obj == nil || name.Obj.Kind != ast.Con {
			continue
		}
		spec := name.Obj.Decl.(*ast.ValueSpec)
		if i := slices.IndexFunc(spec.Names, func(n *ast.Ident) bool { return n.Name == name.Name }); spec.Type == nil && i < len(spec.Values) {
			values = append(values, spec.Values[i])
		}
	}
	return values
}
