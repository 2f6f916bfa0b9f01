# `make help` lists the targets.
define HELP
Build
  make                   download libtorch and build ./mp, with CUDA if there is a GPU (GPU=1: always, GPU=: never)
  make wheel             build mp_trainer-VERSION-*.whl for pip
  make tarball           build mp-VERSION-linux-x86_64.tar.gz, which runs without pip
  make image-root        build the container image's root file system in build/image
  make cuda              compile the CUDA sources (no GPU needed; CUDA_TOOLKIT=DIR: with an installed toolkit)
  make proto             regenerate the protocol's Go files
  make venv              create build/venv/bin/python with the same torch, for comparisons with PyTorch
  make peers             create build/pretrained/bin/python, which also has timm, transformers, onnxruntime and scikit-learn
  make clean             remove compiled files, keep downloads
  make V=1               print full commands
  make DWARF=1           keep Go's debug information
  eval "$$(make env)"     let plain go commands find libtorch

Try
  make demo              train for a few minutes and write a report (DATA=DIR: your own MiniPlaces)

Test
  make test              everything that CI runs
  make lint              gofmt, go vet, staticcheck, ruff, mypy, shellcheck, Biome and clang-tidy
  make vuln              check dependencies for known vulnerabilities
  make web-check         browser tests in headless Chromium, with screenshots in build/screenshots

Long tests
  make nightly           all of this group, web-check, gpu-steps and cuda, for hours; results in build/nightly.md
  make slow-tests        the tests that make test skips, listed in scripts/slow-tests.txt
  make race              all packages under the race detector
  make fuzz              every fuzz target for three minutes (FUZZTIME=, ONLY=REGEXP)
  make goldens           the attacks against all golden images (MPTEST_SHARED=DIR: the reference files)
  make recipes-check     every published recipe and example method against PyTorch, on two workers and on simulated GPUs; mixed GPUs
  make differential      300 random cases against PyTorch, 40 minutes (CASES=, SEED=)
  make pretrained-check  Hugging Face models and exports against timm, transformers and onnxruntime; the examples
  make docs-check        the commands of the README and the Quickstart, on two simulated GPUs and the CPU
  make ratios            training, inference and attack speed against docs/benchmarks.md; needs an idle machine (RATIOS=REGEXP)
  make layouts           dataset detection on 20,000 generated layouts, five minutes (LAYOUTS=, SEED=)
  make sequences         2,000 random sequences of cluster commands and faults against a model, three hours (SEQUENCES=, SEED=)
  make drills            every fault of mp drill, 30 minutes; some need root (TLS=on)
  make soak              random faults every 15 s for 30 minutes, then every 60 s (MINUTES=)

Measure
  make benchmarks        regenerate the speed tables of docs/benchmarks.md; 45 minutes on an idle machine (ONLY=REGEXP)
  make memory-bench      measure the memory of workers with 103 million parameters

GPU
  make gpu-check         correctness and speed on a GPU, ten minutes (DEVICE=cpu: on the CPU, PRETEND=1: simulated GPU)
  make gpu-bundle        build/gpucheck.tgz, to run scripts/gpucheck.sh on a machine without compilers
  make gpu-pretend       build the simulated GPU that tests use, in build/pretend
  make gpu-steps         count a training step's GPU calls on the simulated GPU, and test the slow fallbacks

Checks against other software, which these targets download or build
  make attack-compare    mp attack against torchattacks, for hours (DATA=DIR CHECKPOINT=FILE; IMAGES=, EPS=, ATTACKS=)
  make explain-compare   mp explain against captum (DATA=DIR CHECKPOINT=FILE)
  make tensorboard-check read the event files with TensorBoard
  make mlflow-check      log a run to an MLflow server
  make s3-check          copy checkpoints to versitygw (S3_ENDPOINT=URL: your own server)
  make slurm-check       run the Slurm scripts on a local Slurm
  make kube-check        run the manifests on a Kubernetes control plane; needs root and an hour (DATA=DIR, CONTROL_PLANE=DIR, ONLY=REGEXP)
  make upgrade-check     upgrade a training cluster from an earlier version, ten minutes (EARLIER=COMMIT)
endef

SHELL      := /bin/bash

# What is fetched and compiled is of one platform; none of it runs on another.
PLATFORM   := $(shell uname -sm)
ifneq ($(PLATFORM),Linux x86_64)
$(error mp supports only Linux on x86-64, not $(PLATFORM))
endif
ifneq ($(words $(CURDIR)),1)
$(error make cannot build in a path that contains spaces: move "$(CURDIR)")
endif

BUILD      := $(CURDIR)/build
SITE       := $(BUILD)/site
LIB        := $(BUILD)/lib
OBJ        := $(BUILD)/obj
GPUOBJ     := $(OBJ)/cuda$(subst /,-,$(CUDA_TOOLKIT))
LIBTORCH   ?= $(SITE)/torch
CXX        := g++
PIP        := python/fetch.py pip
GOTORCH    := github.com/wangkuiyi/gotorch
GOTORCH_AT := $(shell sed -n 's|.*$(GOTORCH) ||p' go.mod)

CXXFLAGS   := -std=c++20 -O3 -fPIC -fvisibility=default
OURS       := -Wall -Wextra -Werror

# GPUs: sm_75 is the oldest that libtorch has; sm_80 code runs on all of generation 8; from the last entry the driver compiles for newer ones than are named here.
# CUDA_TOOLKIT=DIR compiles with an installed toolkit instead of the downloaded one, as a driver for CUDA 12 requires.
TOOLKIT    := $(or $(CUDA_TOOLKIT),$(BUILD)/cuda/nvidia/cu13)
NVCC       := $(TOOLKIT)/bin/nvcc
CUDA       := $(BUILD)/cuda/nvcc.txt
NCCL       := $(BUILD)/cuda/nccl.txt
# Toolkits before 12.8 lack sm_100.
GENERATIONS ?= 75 80 90a $(if $(CUDA_TOOLKIT),$(shell $(NVCC) --list-gpu-code | sed -n 's/^sm_100$$/100/p'),100)
NVFLAGS    := -std=c++20 -O3 -Werror all-warnings -Xcompiler -fPIC,-Wall,-Wextra,-Werror $(foreach sm,$(GENERATIONS),-gencode arch=compute_$(sm),code=sm_$(sm)) \
              -gencode arch=compute_$(lastword $(GENERATIONS)),code=compute_$(lastword $(GENERATIONS))

TORCHFLAGS := -isystem $(LIBTORCH)/include -isystem $(LIBTORCH)/include/torch/csrc/api/include
TORCHLINK  := -L$(LIBTORCH)/lib -ltorch_cpu -lc10 -Wl,-rpath,$(LIBTORCH)/lib -Wl,-rpath,'$$ORIGIN/../site/torch/lib'

# An empty libtorch.so comes first on the link path: gotorch names -ltorch, whose real library drags all of CUDA in.
export CGO_CFLAGS  := -O2
export CGO_LDFLAGS := -L$(LIB) -L$(LIBTORCH)/lib -Wl,--as-needed -Wl,--allow-shlib-undefined -Wl,-rpath,$(LIB) -Wl,-rpath,$(LIBTORCH)/lib

# Go compiles about 30 % faster without debug information and with a lazier collector. Stack traces and profiles do not need the former.
export GOFLAGS := $(sort $(shell go env GOFLAGS 2>/dev/null) $(if $(DWARF),,-gcflags=all=-dwarf=false -ldflags=-w))
GOBUILD    := GOGC=400 go build

OPS_SRC    := $(wildcard ops/csrc/*.cc)
ALONE      := $(addprefix ops/csrc/,winograd_cpu.cc ownconv_cpu.cc fixed.cc product.cc tokenrows.cc)
# layers.cc comes first, because ownconv.cc makes another Geometry global.
TOGETHER   := ops/csrc/packed/layers.cc $(filter-out $(ALONE),$(OPS_SRC))
PIXEL_SRC  := $(wildcard ops/pixel/csrc/*.cc)
CUDA_SRC   := $(wildcard ops/csrc/*.cu ops/pixel/csrc/*.cu)
CUDA_OBJ   := $(patsubst ops/csrc/%.cu,$(GPUOBJ)/ops/%.o,$(patsubst ops/pixel/csrc/%.cu,$(GPUOBJ)/pixel/%.o,$(CUDA_SRC))) $(addprefix $(GPUOBJ)/ops/,graph.o collectives.o)
HEADERS    := $(wildcard ops/csrc/*.h ops/csrc/*.cuh ops/pixel/csrc/*.h)
PACKED_OBJ := $(addprefix $(OBJ)/ops/packed/,convolution.o kernels-avx2.o kernels-avx512f.o)
NORM_OBJ   := $(addprefix $(OBJ)/ops/norm/kernels-,sse2.o avx2.o avx512f.o)
LIBS       := $(LIB)/libtorch.so $(LIB)/libcgotorch.so $(LIB)/libmpops.so $(LIB)/libmppixel.so

# With a GPU on this machine its libraries are fetched and its sources compiled. GPU=1 does so for another machine, GPU= leaves it.
# The driver is asked once: what make starts inherits the answer.
ifeq ($(origin GPU),undefined)
export GPU := $(shell scripts/setup/gpu.sh $(if $(filter $(SITE)/torch,$(LIBTORCH)),13))
endif
LIBS       += $(if $(GPU),$(LIB)/libmpcuda.so)

# A copy of the wheel list marks a complete download. A LIBTORCH that the user installed is used as it is.
ifeq ($(LIBTORCH),$(SITE)/torch)
TORCH      := $(SITE)/libtorch.txt
LIBS       := $(if $(GPU),$(SITE)/gpu.txt) $(LIBS)
else
TORCH      := $(LIBTORCH)/lib/libtorch_cpu.so
endif
GO_SRC      = $(shell find . -path ./build -prune -o -name '*.go' -print) go.mod

JOBS       := $(shell expr $$(nproc) + 1) # one of them fetches
Q          := $(if $(V),,@)
.DEFAULT_GOAL := all
.PHONY: FORCE help slow-tests goldens docs-check recipes-check memory-bench slurm-check all libs system wheel tarball demo upgrade-check gpu-check gpu-bundle gpu-pretend gpu-steps web-check drills soak ratios benchmarks differential layouts sequences pretrained-check nightly s3-check attack-compare explain-compare tensorboard-check mlflow-check test vet lint vuln race fuzz cuda venv peers env proto clean

# A step's seconds on one slow core, its name and its command. scripts/progress makes one line of what they say; V=1 shows the commands.
step        = $(Q)$(if $(PROGRESS),printf '\036+$1 $2\n' && $3 && printf '\036-$2\n',$3)
BUILDING    = $(if $(V),,$(if $(wildcard $(OBJ)/progress),,echo "building the progress bar (about 30 s)" && )go build -o $(OBJ)/progress ./scripts/progress && PROGRESS=1 $(OBJ)/progress)

# A wheel has the CUDA library on any machine. With WITH_CUDA=1 it compiles while Go links, under the same progress bar.
all: system
	@$(BUILDING) $(MAKE) --no-print-directory -j$(JOBS) mp $(if $(WITH_CUDA),$(LIB)/libmpcuda.so)
	@echo "mp is up to date: ./mp --help"

help:
	@$(info $(HELP)):

libs: system
	@$(BUILDING) $(MAKE) --no-print-directory -j$(JOBS) $(LIBS)

# What Go needs of others compiles beside the C++.
$(OBJ)/modules: go.mod go.sum
	@mkdir -p $(@D)
	$(call step,0,compile Go modules,$(GOBUILD) $(if $(PROGRESS),-v) $$(go list -deps -f '{{with .Module}}{{if not .Main}}{{$$.ImportPath}}{{end}}{{end}}' . | grep -v $(GOTORCH)))
	@touch $@

# In the container image its libraries are found by its own place (scripts/rootfs.sh). `mp version` also names the commit, where git tells one.
# Go asks for a table of all symbols, which nothing looks up and every start reads.
GOLINK      = $(if $(DWARF),,-w) -X mp/cmd/cli.version=$(or $(shell python3 python/version.py),$(error python/version.py printed no version)) -extldflags=-Wl,--no-export-dynamic,-rpath,$$ORIGIN/../lib/mp/lib
mp: $(LIBS) $(OBJ)/modules $(GO_SRC)
	$(call step,10,compile and link mp in Go,$(GOBUILD) $(if $(PROGRESS),-v) -buildvcs=$(if $(shell git rev-parse HEAD 2>/dev/null),true,false) -ldflags '$(GOLINK)' -o mp .)

system:
	@scripts/setup/system.sh

$(LIBTORCH)/lib/libtorch_cpu.so:
	@echo "LIBTORCH=$(LIBTORCH) does not contain lib/libtorch_cpu.so: set it to site-packages/torch of torch 2.11.0, or unset it" >&2; exit 1

# Only a changed version downloads again: all C++ is recompiled afterwards.
versions    = $(shell sed -n 's/^\([a-z][^ =]*\)=*\([^ ]*\).*/\1=\2/p' $1 2>/dev/null)
outdated    = $(if $(filter-out $(call versions,$1),$(call versions,scripts/wheels/$(notdir $1))),$1)
$(foreach list,$(SITE)/libtorch.txt $(SITE)/gpu.txt $(CUDA) $(NCCL),$(call outdated,$(list))): FORCE
$(SITE)/libtorch.txt $(SITE)/gpu.txt: $(SITE)/%.txt:
	$(call step,40,download $*,scripts/libtorch.sh $(SITE) $*)
	@cp scripts/wheels/$*.txt $@

$(LIB)/libtorch.so:
	@mkdir -p $(LIB)
	@echo | $(CXX) -shared -x c++ - -o $@

# One translation unit for all of gotorch, and one for those of our files that share their flags: each file includes all of torch, and
# reading that takes longer than compiling the rest.
$(OBJ)/gotorch-$(GOTORCH_AT).o: ops/csrc/gotorch/gotorch.cc ops/csrc/gotorch/torch/torch.h $(TORCH)
	@mkdir -p $(@D)
	$(call step,40,compile gotorch,go mod download $(GOTORCH) && \
		$(CXX) $(CXXFLAGS) -O1 -w -I$(<D) $(TORCHFLAGS) -I"$$(go list -m -f '{{.Dir}}' $(GOTORCH))" -c $< -o $@)

$(LIB)/libcgotorch.so: $(OBJ)/gotorch-$(GOTORCH_AT).o
	@mkdir -p $(LIB)
	$(Q)$(CXX) -shared $^ -o $@ $(TORCHLINK)

# FORCE: a file that joins the list may be older than the list.
$(OBJ)/ops/together.cc: $(TOGETHER) $(if $(filter-out $(shell cut -d'"' -f2 $(OBJ)/ops/together.cc 2>/dev/null),$(abspath $(TOGETHER))),FORCE)
	@mkdir -p $(@D)
	@printf '#include "%s"\n' $(abspath $(TOGETHER)) >$@

# at::parallel_for is a plain loop where OpenMP is off. The runtime is libtorch's own: nothing links another.
$(OBJ)/ops/%.o: CXXFLAGS += -fopenmp
$(OBJ)/ops/together.o: $(OBJ)/ops/together.cc $(HEADERS) $(TORCH)
	$(call step,90,compile ops,$(CXX) $(CXXFLAGS) $(OURS) $(TORCHFLAGS) -Iops/csrc -c $< -o $@)
$(OBJ)/ops/%.o: ops/csrc/%.cc $(HEADERS) $(TORCH)
	@mkdir -p $(@D)
	$(call step,10,compile $(notdir $<),$(CXX) $(CXXFLAGS) $(OURS) $(TORCHFLAGS) -c $< -o $@)

# Square roots without errno vectorise; without fused multiply-adds the CPU and the GPU compute the same bits.
$(OBJ)/ops/together.o: CXXFLAGS += -fno-math-errno -fno-trapping-math -ffp-contract=off
# It is mostly calls of libtorch, so only its few loops need the passes of -O3. Without -fexpensive-optimizations, g++ omits vzeroupper.
$(OBJ)/ops/together.o: CXXFLAGS += -O1 -fexpensive-optimizations -fstrict-aliasing -funswitch-loops -ftree-vectorize -fvect-cost-model=dynamic
$(OBJ)/ops/fixed.o: CXXFLAGS += -fno-math-errno -fno-trapping-math
$(GPUOBJ)/ops/update.o $(GPUOBJ)/ops/random.o $(GPUOBJ)/ops/fusednorm.o: NVFLAGS += -fmad=false

$(addprefix $(OBJ)/ops/,together.o winograd_cpu.o product.o packed/convolution.o): $(addprefix ops/csrc/,packed/convolution.h packed/kernels.h)
$(OBJ)/ops/together.o: ops/csrc/packed/layers.h ops/csrc/norm/kernels.h
# Without fused multiply-adds, a batch norm that the backward pass computes again has the same bits.
$(OBJ)/ops/norm/kernels-%.o: ops/csrc/norm/kernels.cc ops/csrc/norm/kernels.h
	@mkdir -p $(@D)
	$(call step,2,compile batch norm for $*,$(CXX) $(CXXFLAGS) $(OURS) -O2 -m$* -fno-trapping-math -ffp-contract=off -c $< -o $@)
$(OBJ)/ops/packed/kernels-%.o: ops/csrc/packed/kernels.cc $(wildcard ops/csrc/packed/*.h) ops/csrc/winogradtiles.h ops/csrc/product.h
	@mkdir -p $(@D)
	$(call step,8,compile kernels for $*,$(CXX) $(CXXFLAGS) $(OURS) -O2 -m$* -mfma -ffp-contract=off -c $< -o $@)

$(LIB)/libmpops.so: $(OBJ)/ops/together.o $(PACKED_OBJ) $(NORM_OBJ) $(ALONE:ops/csrc/%.cc=$(OBJ)/ops/%.o)
	@mkdir -p $(LIB)
	$(Q)$(CXX) -shared $^ -o $@ $(TORCHLINK)

# Resizing has floats whose last bit counts.
$(OBJ)/pixel/resize.o $(OBJ)/pixel/fit.o: CXXFLAGS += -ffp-contract=off
$(OBJ)/pixel/%.o: ops/pixel/csrc/%.cc $(HEADERS)
	@mkdir -p $(@D)
	$(call step,2,compile $(notdir $<),$(CXX) $(CXXFLAGS) $(OURS) -c $< -o $@)

$(LIB)/libmppixel.so: $(PIXEL_SRC:ops/pixel/csrc/%.cc=$(OBJ)/pixel/%.o)
	@mkdir -p $(LIB)
	$(Q)$(CXX) -shared $^ -o $@ -ljpeg

# One of them lies here at a time, so that ./mp_trainer-*.whl names it.
wheel: all cuda
	@rm -f mp_trainer-*.whl
	$(Q)python3 $(PIP) wheel --quiet --no-deps --wheel-dir . .
	@ls mp_trainer-*.whl

tarball: wheel
	$(Q)LIBTORCH=$(LIBTORCH) scripts/setup/tarball.sh mp_trainer-*.whl

cuda: system
	@$(BUILDING) $(MAKE) --no-print-directory -j$(JOBS) $(LIB)/libmpcuda.so

$(CUDA) $(NCCL): $(BUILD)/cuda/%.txt:
	$(call step,20,download $*,scripts/libtorch.sh $(@D) $*)
	@cp scripts/wheels/$*.txt $@

# Kernels are compiled again when GENERATIONS changes, so that a wheel never gets those of CI.
ifneq ($(strip $(GENERATIONS)),$(shell cat $(GPUOBJ)/generations 2>/dev/null))
$(GPUOBJ)/generations: FORCE
endif
$(GPUOBJ)/generations:
	@mkdir -p $(@D) && echo '$(strip $(GENERATIONS))' >$@

$(GPUOBJ)/ops/%.o: ops/csrc/%.cu $(HEADERS) $(CUDA) $(GPUOBJ)/generations
	@mkdir -p $(@D)
	$(call step,20,compile $(notdir $<),$(NVCC) $(NVFLAGS) -c $< -o $@)

$(GPUOBJ)/pixel/%.o: ops/pixel/csrc/%.cu $(HEADERS) $(CUDA) $(GPUOBJ)/generations
	@mkdir -p $(@D)
	$(call step,20,compile $(notdir $<),$(NVCC) $(NVFLAGS) -c $< -o $@)

# What calls CUDA's runtime and has no kernels.
$(GPUOBJ)/ops/%.o: ops/csrc/cuda/%.cc $(HEADERS) $(CUDA) $(NCCL) $(TORCH)
	@mkdir -p $(@D)
	$(call step,10,compile $(notdir $<),$(CXX) $(CXXFLAGS) $(OURS) $(TORCHFLAGS) -isystem $(TOOLKIT)/include -isystem $(BUILD)/cuda/nvidia/nccl/include -Iops/csrc -c $< -o $@)

$(LIB)/libmpcuda.so: $(CUDA_OBJ)
	@mkdir -p $(LIB)
	$(Q)$(CXX) -shared $^ -o $@ -L$(TOOLKIT)/lib64 -L$(TOOLKIT)/lib -Wl,-z,defs -Wl,--exclude-libs,ALL -lcudart_static -lrt -lpthread -ldl

venv: $(TORCH)
	@scripts/setup/venv.sh $(BUILD)/venv $(dir $(LIBTORCH))

peers: venv
	@scripts/setup/peers.sh

# captum without what it does not need: torch is there, and its plots are not drawn.
CAPTUM := captum==0.9.0 tqdm packaging matplotlib pillow contourpy cycler fonttools kiwisolver pyparsing python-dateutil six
$(BUILD)/captum/captum/__init__.py: | venv
	$(BUILD)/venv/bin/python $(PIP) install --quiet --no-deps --target $(BUILD)/captum $(CAPTUM)

explain-compare: all $(BUILD)/captum/captum/__init__.py
	@if [ -z "$(DATA)" -o -z "$(CHECKPOINT)" ]; then echo "set DATA=DIR (a MiniPlaces folder) and CHECKPOINT=FILE (a SimpleNet checkpoint)" >&2; exit 64; fi
	CAPTUM=$(BUILD)/captum $(BUILD)/venv/bin/python internal/explain/testdata/compare.py --data $(DATA) --checkpoint $(CHECKPOINT)

# tensorboard without what only its server needs; numpy is torch's.
$(BUILD)/tensorboard/tensorboard/__init__.py: | venv
	$(BUILD)/venv/bin/python $(PIP) install --quiet --no-deps --target $(BUILD)/tensorboard tensorboard==2.20.0 absl-py protobuf

# Its server, for the tab that compares runs.
$(BUILD)/tensorboard-server/bin/tensorboard:
	python3 -m venv $(BUILD)/tensorboard-server
	$(BUILD)/tensorboard-server/bin/python $(PIP) install --quiet tensorboard==2.20.0 'setuptools<81'

tensorboard-check: $(BUILD)/tensorboard/tensorboard/__init__.py $(BUILD)/tensorboard-server/bin/tensorboard
	TENSORBOARD=$(BUILD)/tensorboard TENSORBOARD_SERVER=$(BUILD)/tensorboard-server/bin/python go test -count=1 -v -run Real ./internal/metrics/tensorboard

# Its whole server is large: several minutes the first time.
$(BUILD)/mlflow/bin/mlflow:
	python3 -m venv $(BUILD)/mlflow
	$(BUILD)/mlflow/bin/python $(PIP) install --quiet mlflow==3.18.2

mlflow-check: $(BUILD)/mlflow/bin/mlflow
	MLFLOW=$(BUILD)/mlflow/bin/mlflow go test -count=1 -v -run Real ./internal/metrics/mlflow

demo: all
	@scripts/demo.sh $(DATA)

# PyTorch comes last: what it needs depends on the libraries of CUDA that are there.
gpu-check: all cuda
	@$(MAKE) --no-print-directory venv $(if $(PRETEND),gpu-pretend)
	scripts/gpucheck.sh

gpu-bundle: libs cuda
	scripts/gpucheck.sh pack

gpu-pretend: libs $(CUDA) $(NCCL)
	@$(MAKE) --no-print-directory $(if $(V),,--silent) -j$(JOBS) -f test/pretendgpu/Makefile BUILD=$(BUILD) LIBTORCH=$(LIBTORCH)

gpu-steps: gpu-pretend venv
	STEPS_TABLE=1 go test -count=1 -timeout 30m -v -run 'AttackIsCaptured|MethodWithState' ./test/pretendgpu
	@mkdir -p $(BUILD)/networks
	$(BUILD)/venv/bin/python test/pretendgpu/testdata/networks.py $(BUILD)/networks
	STEPS_TABLE=$(BUILD)/networks go test -count=1 -timeout 60m -v -run 'SteadySteps|NCCL|Yield|WrongKernel|ActivationTraffic|SharedMuon' ./test/pretendgpu
	STEPS_TABLE=1 go test -count=1 -timeout 30m -parallel 8 -v -run 'Hung' ./test/pretendgpu

web-check: libs
	@scripts/testtools.sh chromium
	SCREENSHOTS=$(BUILD)/screenshots go test -count 1 -timeout 15m -run 'TestPage|TestWebPage|TestOpenPage' ./internal/web ./cmd/training

TLS ?= off
drills: all
	go test -tags long -timeout 60m ./worker ./test/testcluster
	./mp drill all --tls $(TLS) --out $(BUILD)/drills.json
	if [ $$(id -u) = 0 ]; then ./mp drill kill term leader --network 100 --tls $(TLS) --out $(BUILD)/drills-network.json; else echo 'skipped --network: it needs root'; fi

MINUTES ?= 30
soak: all
	./mp drill soak --minutes $(MINUTES) --every 15s
	./mp drill soak --minutes $(MINUTES) --every 60s

image-root: all
	scripts/rootfs.sh $(BUILD)/image

memory-bench: all venv
	$(BUILD)/venv/bin/python scripts/bench/memorybench.py ./mp

slurm-check: all gpu-pretend
	scripts/interop/slurmcheck.sh

# The earlier version is built once, in a checkout of its own.
EARLIER ?= f326a48
upgrade-check: all
	scripts/upgrade/check.sh "$$(scripts/upgrade/earlier.sh $(EARLIER) $(BUILD) $(LIBTORCH))"

# A module of its own: mp needs no client of Kubernetes. The image that a cluster is upgraded to has the same program under another version.
kube-check: image-root gpu-pretend
	@if [ "$$(id -u)" != 0 ]; then echo "make kube-check creates namespaces and mounts: run it as root" >&2; exit 1; fi
	CONTROL_PLANE=$(CONTROL_PLANE) scripts/interop/kube.sh $(BUILD)/kube
	rm -rf $(BUILD)/image-next && cp -al $(BUILD)/image $(BUILD)/image-next && rm $(BUILD)/image-next/usr/bin/mp
	go build -buildvcs=false -ldflags '$(GOLINK) -X mp/cmd/cli.version=next' -o $(BUILD)/image-next/usr/bin/mp .
	cd test/kubetest && MP=$(CURDIR)/mp IMAGE=$(BUILD)/image NEXT_IMAGE=$(BUILD)/image-next PRETEND=$(BUILD)/pretend TORCH_LIB=$(LIBTORCH)/lib \
		CONTROL_PLANE=$(or $(abspath $(CONTROL_PLANE)),$(BUILD)/kube/bin) KINDS=$(BUILD)/kube/kinds DATA=$(abspath $(DATA)) \
		go test -count=1 -timeout 90m -v -run '$(ONLY)' ./...

# torchattacks without what it does not need: torch is there, and its list of models is not read.
$(BUILD)/torchattacks/torchattacks/__init__.py: | venv
	$(BUILD)/venv/bin/python $(PIP) install --quiet --no-deps --target $(BUILD)/torchattacks torchattacks==3.5.1 scipy

IMAGES  ?= 500
EPS     ?= 0.25/255,0.5/255,1/255
ATTACKS ?= fgsm,pgd,apgd-ce,apgd-t,fab-t,square,autoattack
attack-compare: all $(BUILD)/torchattacks/torchattacks/__init__.py
	@if [ -z "$(DATA)" -o -z "$(CHECKPOINT)" ]; then echo "set DATA=DIR (a MiniPlaces folder) and CHECKPOINT=FILE (a SimpleNet checkpoint)" >&2; exit 64; fi
	TORCHATTACKS=$(BUILD)/torchattacks $(BUILD)/venv/bin/python attack/testdata/compare.py --data $(DATA) --checkpoint $(CHECKPOINT) \
		--images $(IMAGES) --eps $(EPS) --attacks $(ATTACKS)

# Versions are pinned here rather than in go.mod, so that nothing that mp is made of depends on these.
export STATICCHECK := honnef.co/go/tools/cmd/staticcheck@v0.8.2
export GOVULNCHECK := golang.org/x/vuln/cmd/govulncheck@v1.9.0
export GOTESTSUM   := gotest.tools/gotestsum@v1.13.0

# Everything CI checks.
test: all
	@LIBTORCH=$(LIBTORCH) scripts/ci/test.sh $(EARLY)

# These packages start early in make test: they wait more than they compute.
EARLY := ./internal/job ./data/... ./internal/checkpoint ./internal/metrics/... ./allreduce/... ./coordinator/... ./internal/web ./internal/protocol/...

slow-tests: all gpu-pretend peers
	scripts/slowtests.sh

race: libs
	scripts/ci/race.sh go test -race -short -timeout 120m ./...

goldens: libs
	go test -tags long -timeout 60m ./attack

recipes-check: gpu-pretend venv
	go test -tags long -timeout 60m -run 'Recipe|ExampleMethods|MixedGPUTypes' ./worker/train ./test/pretendgpu

docs-check: all gpu-pretend peers
	go test -tags long -count=1 -timeout 30m ./docs

FUZZTIME ?= 3m
fuzz: libs
	scripts/ci/fuzz.sh $(FUZZTIME) '$(ONLY)'

RATIOS ?= .
ratios: all peers $(BUILD)/torchattacks/torchattacks/__init__.py
	scripts/bench/benchmarks.py --check '$(RATIOS)'

benchmarks: all peers $(BUILD)/torchattacks/torchattacks/__init__.py
	scripts/bench/benchmarks.py $(if $(ONLY),--only '$(ONLY)')

CASES ?= 300
SEED  ?= $(shell date +%Y%m%d)
differential: all venv
	scripts/interop/differential.sh --cases $(CASES) --seed $(SEED)

LAYOUTS ?= 20000
layouts: libs
	go test -count=1 -timeout 0 -v ./test/layouts -first $(SEED)00000 -layouts $(LAYOUTS)

# Each SEED selects other sequences. They wait for timeouts half of the time, so two run per core.
SEQUENCES ?= 2000
sequences: gpu-pretend
	go test -count=1 -timeout 0 -parallel $$((2 * $$(nproc))) ./test/sequences -run TestSequences -seed $(SEED)00000 -seeds $(SEQUENCES) -shrink

pretrained-check: all venv
	scripts/interop/pretrainedcheck.sh

nightly: all
	scripts/ci/nightly.sh

s3-check: all
	scripts/interop/s3check.sh $(BUILD)

vet: libs
	go vet ./...

lint: vet $(CUDA) $(NCCL)
	scripts/lint.sh go
	scripts/ci/pythonrules.sh
	scripts/lint.sh shell
	scripts/lint.sh javascript
	LIBTORCH=$(LIBTORCH) scripts/lint.sh native
	go run $(STATICCHECK) ./...

# Known faults in what mp is made of: it asks vuln.go.dev. make test goes on where that cannot be reached, and says so.
vuln: libs
	go run $(GOVULNCHECK) ./...

# Writes the Go files of the protocol; the first run compiles buf, some minutes.
proto:
	go run github.com/bufbuild/buf/cmd/buf@v1.75.0 generate internal/protocol --template internal/protocol/mppb/buf.gen.yaml --path internal/protocol/mppb

env:
	@echo "export GOFLAGS='$(GOFLAGS)'"
	@echo "export CGO_CFLAGS='$(CGO_CFLAGS)'"
	@echo "export CGO_LDFLAGS='$(CGO_LDFLAGS)'"

clean:
	rm -rf $(OBJ) $(LIB) mp
