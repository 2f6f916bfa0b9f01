package checkpoint

import (
	"errors"
	"strings"
	"testing"
)

// A manifest with a valid checksum is still untrusted, and the file names in it are used as paths.
func TestManifestRejectsUnknownFiles(t *testing.T) {
	for name, want := range map[string]string{
		modelName: "", optimizerName: "", "../" + modelName: "unknown file", "/etc/passwd": "unknown file",
	} {
		text, err := manifest{Version: manifestVersion, Files: map[string]fileChecksum{modelName: {}, name: {}}}.encode()
		if err != nil {
			t.Fatal(err)
		}
		_, err = parseManifest("m", text)
		ok := err == nil
		if want != "" {
			ok = errors.Is(err, ErrFormat) && strings.Contains(err.Error(), want)
		}
		if !ok {
			t.Errorf("a manifest that lists %q: got %v, want %q", name, err, want)
		}
	}
}
