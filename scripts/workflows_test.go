package scripts

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestMissingLinterFailsOnlyItsCheck(t *testing.T) {
	s := newMockSystem(t, ".ci/run", "scripts/testtools.sh", "scripts/ci/runner.sh", "scripts/ci/clangtidy.sh")
	s.mock("scripts/setup/system.sh", "")
	s.mock("bin/id", "echo 0")
	s.mock("bin/make", `echo "ran make $*"`)
	s.mock("bin/apt-get", `[[ $* != *clang-tidy* ]]`)
	s.mock("scripts/ci/stages.sh", `. scripts/ci/runner.sh
		for stage in "$@"; do
			if [ $stage = lint ]; then check lint scripts/ci/clangtidy.sh; else check $stage true; fi
		done
		print_summary`)

	if out := s.expect(".ci/run unit", 0, "passed", "unit"); strings.Contains(out, "clang-tidy") {
		t.Errorf("the unit stage installs a linter:\n%s", out)
	}
	s.expect(".ci/run lint", 1, "cannot install clang-tidy-22", "FAILED", "lint")
	s.expect(".ci/run", 1, "ran make test", "FAILED", "lint", "passed", "package")
}

func TestReleaseRefusesWhatPyPIWould(t *testing.T) {
	const good = "mp_trainer-1.2.3-py3-none-manylinux_2_35_x86_64.whl"
	for _, c := range []struct {
		name, wheel, twine, want string
		size                     int64
		status                   int
	}{
		{name: "a release", wheel: good, size: 100 << 20},
		{name: "too large", wheel: good, size: 100<<20 + 1, status: 1, want: "100 MiB"},
		{name: "a digest", wheel: strings.Replace(good, "1.2.3", "1.2.3+s80e8", 1), status: 1, want: "local version"},
		{name: "bad metadata", wheel: good, twine: "exit 1", status: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newMockSystem(t, "scripts/setup/pypicheck.sh")
			s.mock("bin/twine", c.twine)
			s.write(c.wheel, "")
			if err := os.Truncate(filepath.Join(s.root, c.wheel), c.size); err != nil {
				t.Fatal(err)
			}
			s.expect("scripts/setup/pypicheck.sh *.whl", c.status, c.want)
		})
	}
}

func TestReleaseLinksToItsWheel(t *testing.T) {
	const url = "https://example.com/team/mp/releases/download/v1.2.3-rc.1/mp_trainer-1.2.3rc1.whl"
	s := newMockSystem(t, "scripts/setup/publish.sh", "examples/gpu_check.ipynb")
	s.env = append(s.env, "GITHUB_SERVER_URL=https://example.com", "GITHUB_REPOSITORY=team/mp")
	s.mock("bin/gh", `echo "$*" && cp "${@: -1}" .`)
	s.expect("scripts/setup/publish.sh v1.2.3 a.whl", 0, "--prerelease=false")
	s.expect("scripts/setup/publish.sh v1.2.3-rc.1 ./mp_trainer-1.2.3rc1.whl mp.tar.gz", 0,
		"release create v1.2.3-rc.1", "pip install "+url+"\n", "--prerelease=true ./mp_trainer-1.2.3rc1.whl mp.tar.gz")

	var notebook struct{ Cells []struct{ Source []string } }
	if err := json.Unmarshal([]byte(s.read("gpu_check.ipynb")), &notebook); err != nil {
		t.Fatal(err)
	}
	setsLink := func(line string) bool { return strings.HasPrefix(line, `wheel = "`+url+`"`) }
	if settings := notebook.Cells[1].Source; !slices.ContainsFunc(settings, setsLink) {
		t.Errorf("the notebook does not set wheel to %s: %q", url, settings)
	}
}
