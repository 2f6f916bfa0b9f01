package archtest

import "strings"

// cgoPackages returns the packages that may import "C".
func cgoPackages() []string { return []string{"ops", "ops/nvml", "ops/pixel", "ops/stdio"} }

const whyC = `only ops, ops/nvml, ops/pixel and ops/stdio import "C": every C call there returns an error, and nothing else can crash the process`

// isCLI reports whether a package may read the command line, the environment and signals.
func isCLI(pkg string) bool {
	return matches("cmd/... scripts/progress scripts/demo "+commandHarness, pkg)
}

const whyCLIOnly = "only cmd reads the command line, environment and signals: other packages take a Config, so that tests and clusters can start them"

// cliOnlyImports returns the packages that only CLI packages may import.
func cliOnlyImports() []string {
	return []string{"flag", "os/signal", "github.com/spf13/cobra", "github.com/spf13/pflag"}
}

// cliOnlyOSNames returns the identifiers of package os that only CLI packages may use. main.go may
// also use Args.
func cliOnlyOSNames() []string {
	return []string{"Args", "Getenv", "LookupEnv", "Environ", "ExpandEnv", "Setenv", "Unsetenv"}
}

// isTestSupport reports whether only tests may import a package. It may read the environment.
func isTestSupport(pkg string) bool {
	return matches("test/...", pkg) || strings.HasSuffix(pkg, "test")
}

// pureCode maps the files and packages that must be free of side effects to the imports that they
// must not use.
func pureCode() map[string][]string {
	sideEffects := []string{"os", "os/exec", "net", "net/http", "syscall", "time", "crypto/rand"}
	return map[string][]string{
		"model/optim/schedule.go": sideEffects,
		"data":                    sideEffects,
		"data/augment":            sideEffects,
		"coordinator/membership":  {"os", "os/exec", "net", "net/http", "syscall", "io/ioutil", "path/filepath", "crypto/rand", "math/rand", "math/rand/v2", "log", "log/slog", "sync"},
		"run/job":                 {"os", "os/exec", "net", "net/http", "syscall", "io/ioutil", "path/filepath"},
	}
}

const whyPure = "it is pure: its results must be the same on every worker and after a resume, so it must not use the clock, disk or network"

// globPackage lists files by pattern.
const globPackage = "internal/glob"

const whyGlob = "it treats brackets and asterisks in a user's path as a pattern and hides I/O errors: use glob.In of " + globPackage

// renameAllowlist returns the files that may call os.Rename: atomicfile, and those that move
// existing entries or handle a failed directory fsync themselves.
func renameAllowlist() []string {
	return []string{"internal/atomicfile/atomicfile.go", "run/checkpoint/rundir.go", "run/checkpoint/write.go", "coordinator/files/store.go", "coordinator/recover.go",
		"data/archive/unpack.go", "data/synth/synth.go", "app/localcluster/rundir_tracker.go", "internal/process/process.go", "app/localcluster/trainer.go"}
}

const whyRename = "a rename without fsync can be lost in a crash: use internal/atomicfile"

const whyInit = "no init() functions: code that runs before main cannot be configured, tested or skipped; use a plain table"

// seededRandNames returns the identifiers of math/rand and math/rand/v2 that do not use the global
// generator.
func seededRandNames() []string {
	return []string{"New", "NewPCG", "NewChaCha8", "NewSource", "NewZipf", "Rand", "PCG", "ChaCha8", "Source", "Source64", "Zipf"}
}

const whySeeded = "all randomness comes from the run's seed: the global generator differs between runs and workers"

// commandHarness is the package that runs commands in tests. It may use flags and Glob. It may also
// keep package state, because it cannot import cmd and gets its entry points from TestMain.
const commandHarness = "test/cmdtest"

const whyState = "no mutable package state: runs in one process must be independent; put it in a struct"
