package plain

import (
	"encoding/json"
	"strings"
	"testing"
)

// SanitizeJSON keeps a JSON string valid, and gives what Sanitize gives for the decoded string.
func FuzzSanitizeJSON(f *testing.F) {
	f.Add([]byte(`"a\u001b[2J\n\\n\u202E\ud83d\ude00 \/"`))
	f.Add([]byte("\"\u2028\x7f\""))
	f.Fuzz(func(t *testing.T, text []byte) {
		sanitized := SanitizeJSON(text)
		if strings.ContainsFunc(string(sanitized), isControl) {
			t.Errorf("%q has control characters", sanitized)
		}
		var original, got string
		if json.Unmarshal(text, &original) != nil {
			return
		}
		if err := json.Unmarshal(sanitized, &got); err != nil || got != Sanitize(original) {
			t.Errorf("got %q, %v, want %q", got, err, Sanitize(original))
		}
	})
}
