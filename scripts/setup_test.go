package scripts

import (
	"os/exec"
	"strings"
	"testing"
)

const systemScript = "scripts/setup/system.sh"

// newBuildMachine has all build tools but the absent ones. Its package manager prints its arguments and adds what it is asked for.
func newBuildMachine(t *testing.T, uid, manager string, absent ...string) *mockSystem {
	s := newMockSystem(t, systemScript, "go.mod")
	s.mock("bin/id", "echo "+uid)
	s.mock("packages/make", "")
	s.mock("packages/go", `if [ $1 = version ]; then echo "go version go${GO:-1.27.5} linux/amd64"; else exit ${GO_FAILS:-0}; fi`)
	s.mock("packages/g++", `if grep -q jpeglib; then command -v jpeg; else exit ${OLD_GXX:-0}; fi`)
	s.mock("packages/python3", `case $* in *ensurepip) command -v venv ;; *pip*) command -v pip ;; *) exit ${OLD_PYTHON:-0} ;; esac >/dev/null`)
	for _, name := range []string{"jpeg", "pip", "venv"} {
		s.mock("packages/"+name, "")
	}
	s.mock("scripts/setup/go.sh", `echo "ran go.sh $*"`)
	s.mock("bin/"+manager, `echo "ran ${0##*/} $*"
		for package in "$@"; do
			case $package in golang*) package=go ;; gcc-c++) package=g++ ;; libjpeg*) package=jpeg ;; python3-*) package=${package#*-} ;; esac
			if [ -e "packages/$package" ]; then cp "packages/$package" bin/; fi
		done`)
	s.expect("cp packages/* bin && cd bin && rm -f "+strings.Join(absent, " "), 0)
	return s
}

func TestOneAttemptNamesAllMissingTools(t *testing.T) {
	all := []string{"make", "go", "g++", "jpeg", "python3", "pip", "venv"}
	for _, c := range []struct {
		name, manager, env string
		absent             []string
		want               []string
	}{
		{name: "a new Debian", manager: "apt-get", absent: all, want: []string{"- make", "- Go", "- g++", "libjpeg-turbo", "- Python",
			"\n  sudo apt-get update && sudo apt-get install -y make golang-go g++ libjpeg-dev python3 python3-pip python3-venv" +
				" && sudo ROOT/scripts/setup/go.sh /usr/local\n"}},
		{name: "a new Fedora", manager: "dnf", absent: append([]string{"awk"}, all...), want: []string{
			"\n  sudo dnf install -y make gawk golang gcc-c++ libjpeg-turbo-devel python3 python3-pip && sudo ROOT/scripts/setup/go.sh /usr/local\n"}},
		{name: "Python without its modules", manager: "apt-get", absent: []string{"pip", "venv"}, want: []string{"install -y python3-pip python3-venv\n"}},
		{name: "an environment without pip", manager: "apt-get", env: "VIRTUAL_ENV=$ROOT", absent: []string{"pip"}, want: []string{"\n  python3 -m ensurepip\n"}},
		{name: "the user's old Go", manager: "apt-get", env: "GO=1.19.8", absent: []string{"jpeg"}, want: []string{"found 1.19",
			"install -y libjpeg-dev && ROOT/scripts/setup/go.sh ~/.local && export PATH=~/.local/bin:$PATH\n"}},
		{name: "a Go that must not download", manager: "dnf", env: "GO=1.25.1 GO_FAILS=1", absent: []string{"make"}, want: []string{
			"\n  sudo dnf install -y make && export GOTOOLCHAIN=auto"}},
		{name: "conda's compiler", manager: "apt-get", env: "CONDA_PREFIX=$ROOT", absent: []string{"go", "jpeg"}, want: []string{
			"\n  conda install -y -c conda-forge 'go>=1.21' libjpeg-turbo conda-gcc-specs\n"}},
		{name: "an old compiler", manager: "apt-get", env: "OLD_GXX=1", want: []string{"g++ 16", "\n  conda create", "&& conda activate mp\n"}},
		{name: "another distribution", manager: "pacman", absent: []string{"go"}, want: []string{"\n  conda create"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newBuildMachine(t, "1000", c.manager, c.absent...)
			out := s.expect(c.env+" "+systemScript, 1, c.want...)
			if strings.Contains(out, "ran ") {
				t.Errorf("it installed something as an ordinary user:\n%s", out)
			}
		})
	}
}

func TestBuildContinuesWithoutWhatOnlyPipNeeds(t *testing.T) {
	t.Run("nothing is missing", func(t *testing.T) {
		if out := newBuildMachine(t, "0", "apt-get").expect(systemScript, 0); out != "" {
			t.Errorf("it printed %q", out)
		}
	})
	t.Run("venv", func(t *testing.T) {
		newBuildMachine(t, "1000", "apt-get", "venv").expect(systemScript, 0, "install -y python3-venv\n")
	})
	t.Run("an old Python", func(t *testing.T) {
		newBuildMachine(t, "1000", "dnf").expect("OLD_PYTHON=1 "+systemScript, 0, "Python 3.12", "conda create")
	})
}

func TestRootAnnouncesAnInstallation(t *testing.T) {
	t.Run("it succeeds", func(t *testing.T) {
		s := newBuildMachine(t, "0", "apt-get", "go", "jpeg")
		s.expect(systemScript, 0, "You are root", "\n  apt-get update && apt-get install -y golang-go libjpeg-dev && ",
			"ran apt-get update", "ran apt-get install -y golang-go libjpeg-dev", "ran go.sh /usr/local")
	})
	t.Run("it fails", func(t *testing.T) {
		s := newBuildMachine(t, "0", "apt-get", "jpeg")
		s.mock("bin/apt-get", "exit 100")
		s.expect(systemScript, 1, "You are root", "failed", "install -y libjpeg-dev")
	})
	t.Run("conda is left to the user", func(t *testing.T) {
		s := newBuildMachine(t, "0", "conda", "jpeg")
		s.expect("CONDA_PREFIX=$ROOT "+systemScript, 1, "conda install")
	})
}

func TestPipInstallsToolsOnlyWithATerminal(t *testing.T) {
	python, err := exec.Command("python3", "-c", "import sys; print(sys.executable, end='')").Output()
	if err != nil {
		t.Fatal(err)
	}
	s := newBuildMachine(t, "0", "apt-get", "make", "jpeg")
	s.write("python/hatchling/build.py", "build_sdist = None")
	s.write("python/backend.py", newMockSystem(t, "python/backend.py").read("python/backend.py"))
	s.env = append(s.env, "PYTHON="+string(python), "PYTHONPATH=python")
	// Like pip, it hides the output of a hook that succeeds.
	s.mock("hook", `out=$("$PYTHON" -c 'import backend; backend.get_requires_for_build_wheel()' 2>&1) || { echo "$out" && exit 1; }`)

	s.expect("./hook", 1, "Install them with", "apt-get install -y make libjpeg-dev")
	s.expect(`"$PYTHON" -c 'import pty; pty.spawn("./hook")'`, 0, "You are root", "ran apt-get install -y make libjpeg-dev")
}

func TestOldGoInstallsTheToolchain(t *testing.T) {
	const oldGo = `case $1 in
		env) echo "${DEFAULT:-}" ;;
		list) exit 1 ;;
		mod) mkdir -p "$GOMODCACHE/$4"/{bin,pkg/tool,src} && cd "$GOMODCACHE/$4" && echo "echo $4" >bin/go && : >src/_go.mod ;;
		esac`
	s := newMockSystem(t, "scripts/setup/go.sh")
	s.write("go.mod", "toolchain go1.30.2\n")
	s.mock("bin/go", oldGo)

	s.expect("DEFAULT=auto scripts/setup/go.sh local && [ ! -e local ]", 0)
	for range 2 {
		s.expect("scripts/setup/go.sh local && local/bin/go && echo local/lib/* local/lib/*/src/go.*", 0,
			"golang.org/toolchain@v0.0.1-go1.30.2.linux-amd64\n", "local/lib/go1.30.2 local/lib/go1.30.2/src/go.mod\n")
	}
}
