# The everyday targets. `make help` prints the lines with ## from here and from the included files.
SHELL := /bin/bash
.DEFAULT_GOAL := all
.PHONY: all libs demo test lint wheel tarball gpu-bundle image-root proto clean help env system FORCE

PLATFORM := $(shell uname -sm)
ifneq ($(PLATFORM),Linux x86_64)
$(error mp supports only Linux on x86-64, not $(PLATFORM))
endif
ifneq ($(words $(CURDIR)),1)
$(error make cannot build in a path that contains spaces: move "$(CURDIR)")
endif

BUILD := $(CURDIR)/build
PIP   := python/fetch.py pip
Q     := $(if $(V),,@)
# One more than the cores, because one job downloads.
JOBS  := $(shell expr $$(nproc) + 1)

# $(call step,SECONDS,NAME,COMMAND) announces a command and its time on one slow core to scripts/progress, which BUILDING starts.
step     = $(Q)$(if $(PROGRESS),printf '\036+$1 $2\n' && $3 && printf '\036-$2\n',$3)
BUILDING = $(if $(V),,$(if $(wildcard $(OBJ)/progress),,echo "building the progress bar (about 30 s)" && )GOGC=400 go build -o $(OBJ)/progress ./scripts/progress && PROGRESS=1 $(OBJ)/progress)

include ops/native.mk test/tools.mk test/checks.mk test/install.mk

## Everyday

# Written before the parallel build, in which the longest job would wait for them while others pass it.
all libs: $(OBJ)/libtorch-path $(OBJ)/together-sources

all: system ## the default: download libtorch and build ./mp, with CUDA if there is a GPU (GPU=1: always, GPU=: never; V=1: print commands; DWARF=1: keep debug information; WERROR=1: fail on warnings)
	@$(BUILDING) $(MAKE) --no-print-directory -j$(JOBS) mp
	@echo "mp is up to date: ./mp --help"

libs: system ## only the native libraries, which go build and go test link against
	@$(BUILDING) $(MAKE) --no-print-directory -j$(JOBS) $(LIBS)

demo: all ## train a robust model on a cluster, kill a worker and attack the result, in three minutes (DATA=DIR: your own images; EPOCHS=N)
	@$(GOBUILD) -buildvcs=false -ldflags=-w -o $(OBJ)/demo ./scripts/demo
	@exec $(OBJ)/demo -data "$${DATA:-$$MP_DATA}" -epochs "$${EPOCHS:-0}"

test: system ## build, then run the unit tests and the main job end to end; .ci/run adds the other stages
	@scripts/ci/stages.sh unit

lint: system ## gofmt, go vet, staticcheck, govulncheck, ruff, mypy, shellcheck, Biome and clang-tidy
	@scripts/ci/stages.sh lint

# Only one wheel is kept, so that ./mp_trainer-*.whl names it.
wheel: all cuda ## build mp_trainer-VERSION-*.whl for pip
	@rm -f mp_trainer-*.whl
	$(Q)python3 $(PIP) wheel --quiet --no-deps --wheel-dir . .
	@ls mp_trainer-*.whl

tarball: wheel ## build mp-VERSION-linux-x86_64.tar.gz, which runs without pip
	$(Q)LIBTORCH=$(LIBTORCH) scripts/setup/tarball.sh mp_trainer-*.whl

gpu-bundle: wheel ## build mp-gpu-bundle.tar.xz, at most 25 MiB, which runs with an installed torch 2.11 (GENERATIONS=90a: only for Hopper)
	$(Q)scripts/setup/gpubundle.sh mp_trainer-*.whl

image-root: all ## build the container image's root file system in build/image
	scripts/rootfs.sh $(BUILD)/image

proto: ## regenerate the protocol's Go files; the first run compiles buf for some minutes
	go run github.com/bufbuild/buf/cmd/buf@v1.76.0 generate protocol --template protocol/mppb/buf.gen.yaml --path protocol/mppb

clean: ## remove compiled files, keep downloads
	rm -rf $(OBJ) $(LIB) mp

help: ## list all targets
	@awk -F ':.* ## ' '/^## / { print "\n" substr($$0, 4) } /^[a-z0-9-]+:.* ## / { printf "  make %-18s %s\n", $$1, $$2 }' $(filter-out %.d,$(MAKEFILE_LIST))

# No compiler flags, so that make, go and editors share one build cache. A lazier collector only makes the compiler faster.
# DWARF=1 needs cache keys of its own, because the usual entries have no debug information.
GOBUILD := GOGC=400 go build $(if $(PROGRESS),-v) $(if $(DWARF),-gcflags=mp/...=-dwarf=true,-toolexec=$(CURDIR)/scripts/nodwarf.sh)
# The rpath is the libraries' place in the container image. Without --no-export-dynamic, every start reads a table of all symbols.
GOLINK   = $(if $(DWARF),,-w) -X mp/cmd/cli.version=$(or $(shell python3 python/version.py),$(error python/version.py printed no version)) -extldflags=-Wl,--no-export-dynamic,-rpath,$$ORIGIN/../lib/mp/lib

# Only Go knows all inputs, such as embedded files, so it decides what is out of date.
mp: $(LIBS) $(OBJ)/modules FORCE
	$(call step,10,compile and link mp in Go,$(GOBUILD) -buildvcs=$(if $(shell git rev-parse HEAD 2>/dev/null),true,false) -ldflags '$(GOLINK)' -o mp .)

# Third-party Go code compiles concurrently with the C++.
$(OBJ)/modules: go.mod go.sum
	@mkdir -p $(@D)
	$(call step,0,compile Go modules,$(GOBUILD) $$(go list -deps -f '{{with .Module}}{{if not .Main}}{{$$.ImportPath}}{{end}}{{end}}' . | grep -v $(GOTORCH)))
	@touch $@

system:
	@scripts/setup/system.sh

# gotorch passes -Wl,-rpath and its folder as two arguments, which Go rejects unless they are allowed.
GOTORCH_RPATH := -Wl,-rpath /.*/$(GOTORCH)@.*/cgotorch(/libtorch/lib)?
# The user's own pattern is kept. It is read with `value`, because it may contain a dollar sign.
OWN_LDFLAGS_ALLOW := $(subst $(GOTORCH_RPATH),,$(subst $(GOTORCH_RPATH)|,,$(value CGO_LDFLAGS_ALLOW)))
export CGO_LDFLAGS_ALLOW := $(GOTORCH_RPATH)$(if $(OWN_LDFLAGS_ALLOW),|$(OWN_LDFLAGS_ALLOW))

env: ## print the variables that the Go commands need, for eval "$(make env)"
	@printf "export CGO_LDFLAGS_ALLOW='%s'\n" "$$CGO_LDFLAGS_ALLOW"
