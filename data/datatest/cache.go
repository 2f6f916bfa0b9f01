package datatest

import (
	"os"
	"testing"
)

// RunWithOwnCache runs a package's tests with a temporary folder as the user's cache, where archives may be unpacked.
func RunWithOwnCache(m *testing.M) {
	cache, err := os.MkdirTemp("", "cache")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(cache)
	os.Setenv("XDG_CACHE_HOME", cache)
	m.Run()
}
