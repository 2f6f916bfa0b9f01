package sequences

import (
	"debug/elf"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// Starting processes would take most of a sequence's CPU time.

// quietRuntime are the variables that spare a short-lived, mostly idle process collections and spinning threads.
var quietRuntime = []string{"GOGC=800", "GOMAXPROCS=1"}

// stubLibtorch returns the variables for a process that computes nothing, such as a coordinator. They replace the libraries
// that load libtorch, which takes half a second, with functions that do nothing. It writes these to dir.
func stubLibtorch(dir string) ([]string, error) {
	binary, err := elf.Open(testBinary())
	if err != nil {
		return nil, err
	}
	defer binary.Close()
	symbols, err := binary.ImportedSymbols()
	if err != nil {
		return nil, err
	}
	var source strings.Builder
	for _, s := range symbols {
		if s.Library == "" { // those of libc have one
			fmt.Fprintf(&source, "long %s(void) __attribute__((alias(\"stub\")));\n", s.Name)
		}
	}
	library := filepath.Join(dir, "libmpops.so")
	compile := exec.Command("cc", "-shared", "-fPIC", "-x", "c", "-o", library, "-")
	compile.Stdin = strings.NewReader("static long stub(void) { return 0; }\n" + source.String())
	if out, err := compile.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("compile %s: %w\n%s", library, err, out)
	}
	return []string{"LD_LIBRARY_PATH=" + dir}, os.Symlink(library, filepath.Join(dir, "libcgotorch.so"))
}
