#!/usr/bin/env bash
# What make test checks once mp is compiled, with the tools that the Makefile names. It stops where something fails, and ends with what was checked, what was skipped and why,
# and how long it took.
#
#   scripts/ci/test.sh PACKAGE...    these come after those that take longest, before all others
set -uo pipefail
cd "$(dirname "$0")/../.."

# Threads that wait for work leave the processor to others: several processes compute at once.
export OMP_WAIT_POLICY=passive

report=() why=
trap 'kill $(jobs -p) 2>/dev/null' EXIT
summary() {
	printf '\n'
	printf '%s\n' "${report[@]}"
	printf '%-8s %4d s\n' total $SECONDS
}
# part NAME COMMAND...: 75 from the command means that it could not be done here, and $why says why.
part() {
	local name=$1 start=$SECONDS result=passed code=0
	shift
	printf '\n%s\n' "$name"
	"$@" || code=$?
	case $code in 0) ;; 75) result=skipped name="$name: $why" ;; *) result=FAILED ;; esac
	report+=("$(printf '%-8s %4d s  %s' $result $((SECONDS - start)) "$name")")
	if [ $result = FAILED ]; then
		summary
		exit 1
	fi
}

declare -A pids
# start_job KEY COMMAND... runs the command in the background. await_job KEY prints its output and returns its exit status.
start_job() {
	"${@:2}" >"build/obj/$1.log" 2>&1 &
	pids[$1]=$!
}
await_job() {
	local code=0
	wait "${pids[$1]}" || code=$?
	cat "build/obj/$1.log"
	return $code
}

# Skipped tests are listed with their reasons. None is slow by itself: what hangs ends after half an hour. Go's rules were checked before.
# GOGC is for the compiler only.
tests() {
	local slow linker=()
	# gold links against libtorch in half the time, and there are a hundred test programs.
	if command -v ld.gold >/dev/null; then linker=("-ldflags=-w -extldflags=-fuse-ld=gold"); fi
	slow=$(scripts/slowtests.sh --pattern) || return
	GOGC=400 go run "$GOTESTSUM" --format pkgname-and-test-fails --format-hide-empty-pkg --jsonfile build/tests.json -- \
		-exec "env -u GOGC" -vet=off -timeout 30m -skip "$slow" "${linker[@]}" "$@" || return
	printf '\nthe slowest tests; those in scripts/slow-tests.txt run nightly (make slow-tests)\n'
	go run "$GOTESTSUM" tool slowest --jsonfile build/tests.json --num 20
}

differential() {
	if [ -x build/venv/bin/python ]; then scripts/interop/differential.sh --cases 6; else return 75; fi
}

pytorch() {
	scripts/setup/venv.sh build/venv "$(dirname "${LIBTORCH:-build/site/torch}")"
	case $? in
	0) scripts/setup/peers.sh ;;
	3) why="libtorch was downloaded for another Python, so comparisons with PyTorch are skipped" && return 75 ;;
	*) return 1 ;;
	esac
}

vulnerabilities() {
	local check="go run $GOVULNCHECK" said
	said=$($check ./test/processors 2>&1) # a small package tells whether there is an answer
	case $said in *fetching\ vulnerabilities:*)
		why="vuln.go.dev is unreachable (make vuln)"
		return 75
		;;
	esac
	$check ./...
}

part "gofmt" scripts/lint.sh go
part "go vet" env GOGC=400 go vet ./...
# The slow linters have the lowest priority, so they use the time in which downloads and tests wait.
start_job staticcheck nice -n 19 env GOGC=200 go run "$STATICCHECK" ./...
why="pip cannot download them" part "ruff and mypy" scripts/ci/pythonrules.sh
why="it is not installed (scripts/testtools.sh shellcheck)" part "shellcheck" scripts/lint.sh shell
why="npm is missing or cannot download it" part "Biome" scripts/lint.sh javascript
part "CUDA sources compile" make --no-print-directory cuda
part "the simulated GPU compiles" make --no-print-directory gpu-pretend
start_job clang-tidy nice -n 19 scripts/lint.sh native
part "PyTorch and other libraries for comparisons" pytorch
start_job differential differential
why="pip cannot download the build dependencies" part "installation with pip" scripts/ci/wheelcheck.sh
why="PyTorch is not available" part "differential test against PyTorch" await_job differential
part "tests" tests ./worker ./test/pretendgpu ./cmd/training ./cmd ./cmd/evaluation ./cmd/cluster "$@" ./... # the longest first: whatever else waits fills the other core
why="it is not installed (scripts/testtools.sh clang-tidy-22)" part "clang-tidy" await_job clang-tidy
part "staticcheck" await_job staticcheck
part "known vulnerabilities" vulnerabilities
summary
