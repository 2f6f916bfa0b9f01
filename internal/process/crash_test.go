package process

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The dumps have the format of Go 1.26 and libstdc++.
func TestLastLinesSummarizesCrash(t *testing.T) {
	const stack = `
PC=0x4a3e38 m=0 sigcode=1 addr=0x0
signal arrived during cgo execution

goroutine 1 gp=0x19942a4ac1e0 m=0 mp=0x5913c0 [syscall]:
runtime.cgocall(0x4a3e00, 0x19942a4f7ee0)
	/usr/local/go/src/runtime/cgocall.go:167 +0x4b fp=0x19942a4f7eb8 sp=0x19942a4f7e80 pc=0x47972b
mp/ops._Cfunc_mp_call(0x2)
	_cgo_gotypes.go:48 +0x3a fp=0x19942a4f7ee0 sp=0x19942a4f7eb8 pc=0x4a3b3a

rax    0x0
gs     0x0
`
	for _, c := range []struct{ name, output, want string }{
		{"no crash", "one\ntwo\nthree\n", "two|three"},
		{"a signal", "SIGSEGV: segmentation violation" + stack, "joined|SIGSEGV: segmentation violation, in mp_call"},
		{"an exception", `terminate called after throwing an instance of 'c10::AcceleratorError'
  what():  CUDA error: an illegal memory access was encountered
CUDA kernel errors might be asynchronously reported at some other API call

frame #0: c10::Error::Error
SIGABRT: abort` + stack, "joined|C++ exception: CUDA error: an illegal memory access was encountered, in mp_call"},
		{"an exception without text",
			"terminate called without an active exception\nSIGABRT: abort\nsignal arrived during external code execution\n",
			"joined|terminate called without an active exception"},
		{"the C library", "free(): invalid pointer\nSIGABRT: abort" + stack, "free(): invalid pointer|SIGABRT: abort, in mp_call"},
		{"a panic", "panic: runtime error: invalid memory address or nil pointer dereference\n[signal SIGSEGV: segmentation violation]\n\ngoroutine 1 [running]:\n" +
			strings.Repeat("main.main()\n\t/src/main.go:5 +0xa8\n", 10_000),
			"joined|panic: runtime error: invalid memory address or nil pointer dereference"},
	} {
		log := filepath.Join(t.TempDir(), "log")
		if err := os.WriteFile(log, []byte("-- 2026-01-02 03:04:05 mp worker\njoined\n"+c.output+"-- 2026-01-02 03:04:06 ended: exit status 2\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(LastLines(log, 2), "|"); got != c.want {
			t.Errorf("%s: the last lines are %q, want %q", c.name, got, c.want)
		}
	}
}
