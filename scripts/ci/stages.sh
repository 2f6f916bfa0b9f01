#!/usr/bin/env bash
# Runs stages of CI, each after building what it needs. It ends with a table of the checks and their times.
#
#   scripts/ci/stages.sh unit|lint|integration|simulator|package|vuln...
set -uo pipefail
cd "$(dirname "$0")/../.." || exit
# shellcheck source=scripts/ci/runner.sh
. scripts/ci/runner.sh

# These are pinned here rather than in go.mod, so that mp does not depend on them.
staticcheck=honnef.co/go/tools/cmd/staticcheck@v0.8.2
govulncheck=golang.org/x/vuln/cmd/govulncheck@v1.11.0
gotestsum=gotest.tools/gotestsum@v1.13.0

# Several processes compute at once, so idle threads must not spin.
export OMP_WAIT_POLICY=passive
make=(make --no-print-directory)
eval "$("${make[@]}" env)"
# `go run TOOL@VERSION` ignores go.mod, so an older Go would download a second toolchain, and the tool would compile mp again with it.
GOROOT=$(go env GOROOT) || exit
export GOROOT PATH=$GOROOT/bin:$PATH

# run_tests NAME ARGUMENT... runs go test, and keeps its events in build/checks/NAME.json.
run_tests() {
	local linker=()
	# gold links against libtorch in half the time, and there are a hundred test programs.
	if command -v ld.gold >/dev/null; then linker=("-ldflags=-w -extldflags=-fuse-ld=gold"); fi
	# GOGC is for the compiler only. Cached results would ignore changes to native libraries and Python files.
	GOGC=400 scripts/ci/race.sh go run $gotestsum --format pkgname-and-test-fails --jsonfile "$logs/$1.json" -- \
		-exec "env -u GOGC" -count=1 -vet=off -timeout 40m "${linker[@]}" "${@:2}"
}

# run_group GROUP [ARGUMENT...] tests a group of packages.sh. Packages among the arguments start first.
run_group() {
	local list packages
	list=$(scripts/ci/packages.sh "$1") || return
	mapfile -t packages <<<"$list"
	run_tests "$@" "${packages[@]}"
}

build_libraries() {
	local log=$logs/make-libs.log
	nice "${make[@]}" V=1 libs >"$log" 2>&1 || { cat "$log" && return 1; }
}

install_peers() { "${make[@]}" peers || return "$unavailable"; }

compare_with_pytorch() {
	if [ -x build/venv/bin/python ]; then scripts/interop/differential.sh --cases 6; else return "$unavailable"; fi
}

stage_unit() {
	echo "The native libraries are built in the background; see $logs/make-libs.log."
	start_check "native libraries" build_libraries
	check "unit tests in pure Go" run_group early
	await_checks
	start_check "PyTorch and other libraries for comparisons" install_peers
	prepare "build" "${make[@]}"
	await_checks
	check "unit tests with libtorch, and the main job" run_group unit ./test/e2e ./ops ./model ./attack
}

stage_lint() {
	check "gofmt" scripts/lint.sh go
	check "ruff and mypy" scripts/ci/pythonrules.sh
	check "shellcheck" scripts/lint.sh shell
	check "Biome" scripts/lint.sh javascript
	prepare "headers and libraries" "${make[@]}" libs cuda-headers
	# The slow linters have the lowest priority, so they use the time in which later stages wait.
	start_check "go vet" nice -n 19 env GOGC=400 go vet ./...
	start_check "staticcheck" nice -n 19 env GOGC=200 go run $staticcheck ./...
	start_check "clang-tidy" nice -n 19 scripts/lint.sh native
	# A small package shows whether the database answers. It is a remote service, so CI may skip it too.
	case $(go run $govulncheck ./test/processors 2>&1) in
	*"fetching vulnerabilities:"*) record skipped 0 "known vulnerabilities: vuln.go.dev is unreachable" ;;
	*) stage_vuln ;;
	esac
}

stage_vuln() { check "known vulnerabilities" go run $govulncheck ./...; }

stage_integration() {
	prepare "build, with the simulated GPU" "${make[@]}" all gpu-pretend
	check "PyTorch and other libraries for comparisons" install_peers
	start_check "differential test against PyTorch" compare_with_pytorch
	# One package more than the cores, because these tests often wait for other processes.
	check "integration tests" run_group integration -p "$(($(nproc) + 1))" ./cmd ./worker ./cmd/training ./cmd/checkpoints ./python ./cmd/evaluation ./cmd/cluster
	# These tests need nothing from build/, so they can use the core that the later stages leave idle.
	start_check "race detector" run_tests race -race ./coordinator ./coordinator/files ./coordinator/runfiles ./allreduce/...
}

stage_simulator() {
	prepare "CUDA sources and the simulated GPU" "${make[@]}" all cuda gpu-pretend
	# The test programs are linked differently.
	check "./mp on the simulated GPU" env PATH="$PWD:$PATH" test/pretendgpu/run.sh scripts/ci/gpusmoke.sh --model resnet8
	check "PyTorch and other libraries for comparisons" install_peers
	check "tests on the simulated GPU" run_group simulator
}

stage_package() {
	check "PyTorch and other libraries for comparisons" install_peers
	check "installation with pip" scripts/ci/wheelcheck.sh
	check "GPU bundle with Python 3.12" scripts/ci/bundlecheck.sh
}

for stage in "${@:-}"; do
	if ! declare -F "stage_$stage" >/dev/null; then
		echo "unknown stage '$stage': use unit, lint, integration, simulator, package or vuln" >&2
		exit 64
	fi
done
for stage in "$@"; do "stage_$stage"; done
await_checks
print_summary
