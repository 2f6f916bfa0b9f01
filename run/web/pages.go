package web

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"embed"
	"fmt"
	"net/http"
	"path"
	"strings"
	"time"
)

//go:embed static
var static embed.FS

// contentTypes has those of the embedded files, by extension. The system's MIME table may have wrong ones.
var contentTypes = map[string]string{
	".js":   "text/javascript; charset=utf-8",
	".css":  "text/css; charset=utf-8",
	".html": "text/html; charset=utf-8",
	".svg":  "image/svg+xml",
}

// relativeRoot returns the relative URL from path to the site's root. URLs are relative because a
// proxy may add an unknown path prefix.
func relativeRoot(path string) string {
	return "./" + strings.Repeat("../", max(0, strings.Count(path, "/")-1))
}

// servePage serves the file for a URL. The page's script reads the run name from the URL.
func (*Server) servePage(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		writeError(w, http.StatusMethodNotAllowed, "%s %s: method not allowed", r.Method, r.URL.Path)
		return
	}

	name := resolvePage(r.URL.Path)
	content, err := static.ReadFile("static/" + name)
	if err != nil {
		name = "missing.html"
		content, _ = static.ReadFile("static/" + name) // it is embedded
	}
	w.Header().Set("Content-Type", cmp.Or(contentTypes[path.Ext(name)], "text/plain; charset=utf-8"))
	w.Header().Set("Cache-Control", "no-cache") // revalidate with the ETag
	if err != nil {                             // the error page is served at any depth
		w.WriteHeader(http.StatusNotFound)
		_, _ = w.Write(bytes.ReplaceAll(content, []byte(`="/`), []byte(`="`+relativeRoot(r.URL.Path))))
		return
	}

	w.Header().Set("ETag", fmt.Sprintf(`"%.8x"`, sha256.Sum256(content)))
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
}

// resolvePage returns the embedded file for a URL path, or "".
func resolvePage(urlPath string) string {
	if name, ok := strings.CutPrefix(urlPath, "/static/"); ok {
		return name
	}
	if strings.HasPrefix(urlPath, "/runs/") && strings.Count(urlPath, "/") == 2 {
		return "run.html"
	}
	return map[string]string{"/": "index.html", "/table": "table.html", "/compare": "compare.html", "/favicon.ico": "icon.svg"}[urlPath]
}
