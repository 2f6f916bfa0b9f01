package trust

import (
	"errors"
	"testing"
	"time"
)

// No change to a token's text gives it another role, expiry or name.
func FuzzToken(f *testing.F) {
	// The clock is fixed, because the fuzzer's processes must agree on the token.
	a, err := NewAuthority("a secret for fuzzing tokens", func() time.Time { return time.Unix(1_700_000_000, 0) })
	if err != nil {
		f.Fatal(err)
	}
	want := a.NewToken(Roles()[len(Roles())-1], time.Hour, "bob")
	f.Add(want.Text())
	f.Fuzz(func(t *testing.T, text string) {
		parsed, err := ParseToken(text)
		if err != nil {
			if !errors.Is(err, ErrToken) {
				t.Fatalf("got %v, want ErrToken", err)
			}
			return
		}
		if again, err := ParseToken(parsed.Text()); err != nil || again != parsed {
			t.Errorf("%s is read again as %s, %v", parsed, again, err)
		}
		got, err := a.VerifyToken(text)
		if got.Holder == "" { // the name may be left out
			got.Holder = want.Holder
		}
		if err == nil && got != want {
			t.Errorf("accepted %s of %q", got, got.Holder)
		}
	})
}
