package archtest

import (
	"path"
	"slices"
	"strings"
)

// checkImports reports the imports of f that violate a rule.
func checkImports(f sourceFile, report reporter) {
	if layerOf(f.pkg) < 0 {
		report(f, "is in a package without a rule: put it under one of the folders in layers()")
		return
	}
	for _, imported := range f.imports {
		if why := explainViolation(f, imported); why != "" {
			report(f, "imports %s: %s", imported, why)
		}
	}
}

// explainViolation returns why f must not have an import, or "" if it may.
func explainViolation(f sourceFile, imported string) string {
	switch {
	case imported == "C" && !slices.Contains(cgoPackages(), f.pkg):
		return whyC
	case slices.Contains(pureCode()[f.name], imported), slices.Contains(pureCode()[f.pkg], imported):
		return whyPure
	case slices.Contains(cliOnlyImports(), imported) && !isCLI(f.pkg):
		return whyCLIOnly
	}
	pkg, inModule := strings.CutPrefix(imported, module+"/")
	host, _, _ := strings.Cut(imported, "/")
	if isStandard := !inModule && !strings.Contains(host, "."); isStandard {
		return ""
	}
	if inModule && isTestSupport(pkg) {
		if isTestSupport(f.pkg) {
			return ""
		}
		return "it is for tests only"
	}
	for _, p := range prohibitions() {
		if matches(p.packages, f.pkg) && matches(p.imports, pkg) {
			return p.reason
		}
	}
	if inModule && !isTestSupport(f.pkg) && layerOf(pkg) > layerOf(f.pkg) {
		return whyLayers
	}
	return ""
}

// layerOf returns a package's index in layers(), or -1 if it is in none.
func layerOf(pkg string) int {
	folder, _, _ := strings.Cut(pkg, "/")
	return slices.Index(layers(), folder)
}

// matches reports whether pkg is in a set of the form that prohibition documents.
func matches(set, pkg string) bool {
	found := false
	for entry := range strings.FieldsSeq(set) {
		pattern, isException := strings.CutPrefix(entry, "-")
		if matchesPattern(pattern, pkg) {
			found = !isException
		}
	}
	return found
}

func matchesPattern(pattern, pkg string) bool {
	switch pattern {
	case "main":
		return pkg == ""
	case "leaves":
		return layerOf(pkg) == 0
	}
	if prefix, ok := strings.CutSuffix(pattern, "..."); ok {
		return strings.HasPrefix(pkg+"/", prefix)
	}
	return pkg == pattern
}

// findStalePatterns returns the patterns in layers() and prohibitions() that match no
// package, as after a move. Such a rule would silently stop applying.
func findStalePatterns(files []sourceFile) (stale []string) {
	var patterns []string
	for _, layer := range layers() {
		patterns = append(patterns, path.Join(layer, "..."))
	}
	for _, p := range prohibitions() {
		patterns = append(patterns, strings.Fields(p.packages+" "+p.imports)...)
	}
	for _, pattern := range patterns {
		pattern = strings.TrimPrefix(pattern, "-")
		isUsed := func(f sourceFile) bool {
			return matchesPattern(pattern, f.pkg) || slices.ContainsFunc(f.imports, func(p string) bool { return matchesPattern(pattern, p) })
		}
		if !slices.ContainsFunc(files, isUsed) {
			stale = append(stale, pattern)
		}
	}
	return stale
}
