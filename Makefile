# make            fetches libtorch, compiles and leaves ./mp; also for the GPU where there is one (GPU=1: anyway, GPU=: not)
# make wheel      mp_trainer-VERSION-*.whl, for pip install
# make tarball    mp-VERSION-linux-x86_64.tar.gz, which runs where it is unpacked, without pip
# make demo       trains scenenet on this machine for a few minutes and writes a report (DATA=DIR for your own MiniPlaces)
# make attack-compare DATA=DIR CHECKPOINT=F   mp attack beside torchattacks, which it fetches; hours (IMAGES=, EPS=, ATTACKS= shorten it)
# make test       everything CI checks
# make web-check   looks at the web page with headless Chromium while mp trains; pictures in build/screenshots
# make drills     hurts a cluster of processes in every way that is on the list of mp drill, half an hour (TLS=on: one that speaks TLS; root for all of it)
# make soak       random faults every 15 s on average for 30 minutes, then every 60 s (MINUTES= shortens it)
# make ratios     how fast a training step is beside PyTorch, held to docs/benchmarks.md; ten minutes of a machine left alone (RATIOS=simplenet: some)
# make differential   300 random cases against PyTorch, 40 minutes (CASES=, SEED=); make test runs 18
# make nightly    ratios, differential, race, fuzz, drills and soak, one after another, and their table in build/nightly.md; some hours
# make s3-check   copies of checkpoints against a server that speaks S3, versitygw, which it builds (S3_ENDPOINT=URL: your own)
# make upgrade-check   a cluster that trains is upgraded from an earlier version, which it builds; ten minutes (EARLIER=COMMIT: from another one)
# make kube-check the manifests against a real control plane of Kubernetes, which it builds, as root; an hour, the first time longer (DATA=DIR: your own packs;
#                 CONTROL_PLANE=DIR: the programs of one that is installed; ONLY=Upgraded: some tests)
# make image-root the root of the container image, under build/image
# make gpu-check  what a GPU has to show, in ten minutes; DEVICE=cpu rehearses it on the CPU, PRETEND=1 on the pretend GPU
# make gpu-bundle build/gpucheck.tgz, with which scripts/gpucheck.sh runs where nothing is built
# make gpu-pretend   a pretend GPU in build/pretend, on which tests run mp where there is none
# make gpu-steps  what a training step asks of a GPU, counted on the pretend one
# make cuda       compiles the CUDA sources (no GPU needed)
# make V=1        shows whole commands
# make explain-compare DATA=DIR CHECKPOINT=F   mp explain beside captum, which it fetches
# make tensorboard-check   reads the files for TensorBoard with the real one, which it fetches
# make mlflow-check   brings a run to the real MLflow server, which it fetches
# make venv       build/venv/bin/python: this machine's Python with the same torch, for the comparisons with PyTorch
# eval "$(make env)"   lets plain go commands find libtorch

SHELL      := /bin/bash

# What is fetched and compiled is of one platform; none of it runs on another.
PLATFORM   := $(shell uname -sm)
ifneq ($(PLATFORM),Linux x86_64)
$(error mp runs on Linux on x86-64 only, and this is $(PLATFORM))
endif

BUILD      := $(CURDIR)/build
SITE       := $(BUILD)/site
LIB        := $(BUILD)/lib
OBJ        := $(BUILD)/obj
GPUOBJ     := $(OBJ)/cuda
LIBTORCH   ?= $(SITE)/torch
CXX        := g++
GOTORCH    := github.com/wangkuiyi/gotorch
GOTORCH_AT := $(shell sed -n 's|.*$(GOTORCH) ||p' go.mod)

CXXFLAGS   := -std=c++20 -O3 -fPIC -fvisibility=default
OURS       := -Wall -Wextra -Werror

# GPUs: sm_75 is the oldest that libtorch has; sm_80 code runs on all of generation 8; from the last entry the driver compiles for newer ones than are named here.
NVCC       := $(BUILD)/cuda/nvidia/cu13/bin/nvcc
CUDA       := $(BUILD)/cuda/nvcc.txt
GENERATIONS ?= 75 80 90a 100
NVFLAGS    := -std=c++20 -O3 -Werror all-warnings -Xcompiler -fPIC,-Wall,-Wextra,-Werror $(foreach sm,$(GENERATIONS),-gencode arch=compute_$(sm),code=sm_$(sm)) \
              -gencode arch=compute_$(lastword $(GENERATIONS)),code=compute_$(lastword $(GENERATIONS))

TORCHFLAGS := -isystem $(LIBTORCH)/include -isystem $(LIBTORCH)/include/torch/csrc/api/include
TORCHLINK  := -L$(LIBTORCH)/lib -ltorch_cpu -lc10 -Wl,-rpath,$(LIBTORCH)/lib -Wl,-rpath,'$$ORIGIN/../site/torch/lib'

# An empty libtorch.so comes first on the link path: gotorch names -ltorch, whose real library drags all of CUDA in.
export CGO_CFLAGS  := -O2
export CGO_LDFLAGS := -L$(LIB) -L$(LIBTORCH)/lib -Wl,--as-needed -Wl,--allow-shlib-undefined -Wl,-rpath,$(LIB) -Wl,-rpath,$(LIBTORCH)/lib

OPS_SRC    := $(wildcard ops/csrc/*.cc)
ALONE      := $(addprefix ops/csrc/,winograd_cpu.cc fusednorm.cc ownconv_cpu.cc update.cc fixed.cc product.cc tokenrows.cc)
TOGETHER   := $(filter-out $(ALONE),$(OPS_SRC))
PIXEL_SRC  := $(wildcard ops/pixel/csrc/*.cc)
CUDA_SRC   := $(wildcard ops/csrc/*.cu ops/pixel/csrc/*.cu)
CUDA_OBJ   := $(patsubst ops/csrc/%.cu,$(GPUOBJ)/ops/%.o,$(patsubst ops/pixel/csrc/%.cu,$(GPUOBJ)/pixel/%.o,$(CUDA_SRC))) $(addprefix $(GPUOBJ)/ops/,graph.o lock.o)
HEADERS    := $(wildcard ops/csrc/*.h ops/pixel/csrc/*.h)
LIBS       := $(LIB)/libtorch.so $(LIB)/libcgotorch.so $(LIB)/libmpops.so $(LIB)/libmppixel.so

# With a GPU on this machine its libraries are fetched and its sources compiled. GPU=1 does so for another machine, GPU= leaves it.
# The driver is asked once: what make starts inherits the answer.
ifeq ($(origin GPU),undefined)
export GPU := $(shell scripts/gpu.sh)
endif
LIBS       += $(if $(GPU),$(LIB)/libmpcuda.so)

# What says that libtorch is there: a copy of the list of wheels that it came from, so that a new list is fetched. One that somebody
# installed is as it is.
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
.PHONY: all libs system wheel tarball demo upgrade-check gpu-check gpu-bundle gpu-pretend gpu-steps web-check drills soak ratios differential nightly s3-check attack-compare explain-compare tensorboard-check mlflow-check test vet lint vuln race fuzz cuda venv env proto clean

# A step's seconds on one slow core, its name and its command. scripts/progress makes one line of what they say; V=1 shows the commands.
step        = $(Q)$(if $(PROGRESS),printf '\036+$1 $2\n' && $3 && printf '\036-$2\n',$3)
BUILDING    = $(if $(V),,$(if $(wildcard $(OBJ)/progress),,echo "compiling the progress bar first, half a minute" && )go build -o $(OBJ)/progress ./scripts/progress && PROGRESS=1 $(OBJ)/progress)

all: system
	@$(BUILDING) $(MAKE) --no-print-directory -j$(JOBS) mp
	@echo "mp is up to date: ./mp --help"

libs: system
	@$(BUILDING) $(MAKE) --no-print-directory -j$(JOBS) $(LIBS)

# What Go needs of others compiles beside the C++.
$(OBJ)/modules: go.mod go.sum
	@mkdir -p $(@D)
	$(call step,0,compile Go modules,go build $(if $(PROGRESS),-v) $$(go list -deps -f '{{with .Module}}{{if not .Main}}{{$$.ImportPath}}{{end}}{{end}}' . | grep -v $(GOTORCH)))
	@touch $@

# In the container image its libraries are found by its own place (scripts/rootfs.sh). `mp version` also names the commit, where git tells one.
# Go asks for a table of all symbols, which nothing looks up and every start reads.
GOLINK      = -X mp/cmd/cli.version=$(or $(shell python3 python/version.py),$(error python/version.py names no version)) -extldflags=-Wl,--no-export-dynamic,-rpath,$$ORIGIN/../lib/mp/lib
mp: $(LIBS) $(OBJ)/modules $(GO_SRC)
	$(call step,10,compile and link mp in Go,go build $(if $(PROGRESS),-v) -buildvcs=$(if $(shell git rev-parse HEAD 2>/dev/null),true,false) -ldflags '$(GOLINK)' -o mp .)

system:
	@scripts/system.sh

$(LIBTORCH)/lib/libtorch_cpu.so:
	@echo "LIBTORCH=$(LIBTORCH) holds no lib/libtorch_cpu.so: name the folder torch of an installed torch 2.11.0, or leave LIBTORCH out" >&2; exit 1

$(SITE)/%.txt: scripts/wheels/%.txt
	$(call step,40,fetch $*,cmp -s $< $@ || scripts/libtorch.sh $(SITE) $*)
	@cp $< $@

$(LIB)/libtorch.so:
	@mkdir -p $(LIB)
	@echo | $(CXX) -shared -x c++ - -o $@

# One translation unit for all of gotorch, and one for those of our files that share their flags: each file includes all of torch, and
# reading that takes longer than compiling the rest.
$(OBJ)/gotorch-$(GOTORCH_AT).o: ops/csrc/gotorch/gotorch.cc $(TORCH)
	@mkdir -p $(@D)
	$(call step,80,compile gotorch,go mod download $(GOTORCH) && \
		$(CXX) $(CXXFLAGS) -O1 -w $(TORCHFLAGS) -I"$$(go list -m -f '{{.Dir}}' $(GOTORCH))" -c $< -o $@)

$(LIB)/libcgotorch.so: $(OBJ)/gotorch-$(GOTORCH_AT).o
	@mkdir -p $(LIB)
	$(Q)$(CXX) -shared $^ -o $@ $(TORCHLINK)

$(OBJ)/ops/together.cc: $(TOGETHER)
	@mkdir -p $(@D)
	@printf '#include "%s"\n' $(abspath $^) >$@

# at::parallel_for is a plain loop where OpenMP is off. The runtime is libtorch's own: nothing links another.
$(OBJ)/ops/%.o: CXXFLAGS += -fopenmp
$(OBJ)/ops/together.o: $(OBJ)/ops/together.cc $(HEADERS) $(TORCH)
	$(call step,45,compile ops,$(CXX) $(CXXFLAGS) $(OURS) $(TORCHFLAGS) -Iops/csrc -c $< -o $@)
$(OBJ)/ops/%.o: ops/csrc/%.cc $(HEADERS) $(TORCH)
	@mkdir -p $(@D)
	$(call step,10,compile $(notdir $<),$(CXX) $(CXXFLAGS) $(OURS) $(TORCHFLAGS) -c $< -o $@)

# Square roots without errno vectorise; without fused multiply-adds the CPU and the GPU compute the same bits.
$(OBJ)/ops/update.o: CXXFLAGS += -fno-math-errno -ffp-contract=off
# What is computed again must be the same bits.
$(OBJ)/ops/fusednorm.o: CXXFLAGS += -fno-trapping-math -ffp-contract=off
$(OBJ)/ops/fixed.o: CXXFLAGS += -fno-math-errno -fno-trapping-math
$(GPUOBJ)/ops/update.o $(GPUOBJ)/ops/random.o: NVFLAGS += -fmad=false

$(LIB)/libmpops.so: $(OBJ)/ops/together.o $(ALONE:ops/csrc/%.cc=$(OBJ)/ops/%.o)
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
	$(Q)PIP_ROOT_USER_ACTION=ignore python3 -m pip wheel --quiet --disable-pip-version-check --no-deps --wheel-dir . .
	@ls mp_trainer-*.whl

tarball: wheel
	$(Q)LIBTORCH=$(LIBTORCH) scripts/tarball.sh mp_trainer-*.whl

cuda: system
	@$(BUILDING) $(MAKE) --no-print-directory -j$(JOBS) $(LIB)/libmpcuda.so

$(CUDA): scripts/wheels/nvcc.txt
	$(call step,20,fetch nvcc,cmp -s $< $@ || scripts/libtorch.sh $(@D) nvcc)
	@cp $< $@

$(GPUOBJ)/ops/%.o: ops/csrc/%.cu $(HEADERS) $(CUDA)
	@mkdir -p $(@D)
	$(call step,20,compile $(notdir $<),$(NVCC) $(NVFLAGS) -c $< -o $@)

$(GPUOBJ)/pixel/%.o: ops/pixel/csrc/%.cu $(HEADERS) $(CUDA)
	@mkdir -p $(@D)
	$(call step,20,compile $(notdir $<),$(NVCC) $(NVFLAGS) -c $< -o $@)

# What calls CUDA's runtime and has no kernels.
$(GPUOBJ)/ops/%.o: ops/csrc/cuda/%.cc $(HEADERS) $(CUDA) $(TORCH)
	@mkdir -p $(@D)
	$(call step,10,compile $(notdir $<),$(CXX) $(CXXFLAGS) $(OURS) $(TORCHFLAGS) -isystem $(BUILD)/cuda/nvidia/cu13/include -Iops/csrc -c $< -o $@)

$(LIB)/libmpcuda.so: $(CUDA_OBJ)
	@mkdir -p $(LIB)
	$(Q)$(CXX) -shared $^ -o $@ -L$(BUILD)/cuda/nvidia/cu13/lib -Wl,-z,defs -Wl,--exclude-libs,ALL -lcudart_static -lrt -lpthread -ldl

venv: $(TORCH)
	@scripts/venv.sh $(BUILD)/venv $(dir $(LIBTORCH))

# captum without what it does not need: torch is there, and its plots are not drawn.
CAPTUM := captum==0.9.0 tqdm packaging matplotlib pillow contourpy cycler fonttools kiwisolver pyparsing python-dateutil six
$(BUILD)/captum/captum/__init__.py: | venv
	$(BUILD)/venv/bin/python -m pip install --quiet --disable-pip-version-check --no-deps --target $(BUILD)/captum $(CAPTUM)

explain-compare: all $(BUILD)/captum/captum/__init__.py
	@if [ -z "$(DATA)" -o -z "$(CHECKPOINT)" ]; then echo "give DATA=DIR, a MiniPlaces folder, and CHECKPOINT=F, a SimpleNet" >&2; exit 64; fi
	CAPTUM=$(BUILD)/captum $(BUILD)/venv/bin/python explain/testdata/compare.py --data $(DATA) --checkpoint $(CHECKPOINT)

# tensorboard without what only its server needs; numpy is torch's.
$(BUILD)/tensorboard/tensorboard/__init__.py: | venv
	$(BUILD)/venv/bin/python -m pip install --quiet --disable-pip-version-check --no-deps --target $(BUILD)/tensorboard tensorboard==2.20.0 absl-py protobuf

# Its server, for the tab that compares runs.
$(BUILD)/tensorboard-server/bin/tensorboard:
	python3 -m venv $(BUILD)/tensorboard-server
	$(BUILD)/tensorboard-server/bin/pip install --quiet --disable-pip-version-check tensorboard==2.20.0 'setuptools<81'

tensorboard-check: $(BUILD)/tensorboard/tensorboard/__init__.py $(BUILD)/tensorboard-server/bin/tensorboard
	TENSORBOARD=$(BUILD)/tensorboard TENSORBOARD_SERVER=$(BUILD)/tensorboard-server/bin/python go test -count=1 -v -run Real ./metrics/tensorboard

# Its whole server is large: several minutes the first time.
$(BUILD)/mlflow/bin/mlflow:
	python3 -m venv $(BUILD)/mlflow
	$(BUILD)/mlflow/bin/pip install --quiet --disable-pip-version-check mlflow==3.18.2

mlflow-check: $(BUILD)/mlflow/bin/mlflow
	MLFLOW=$(BUILD)/mlflow/bin/mlflow go test -count=1 -v -run Real ./metrics/mlflow

demo: all
	@scripts/demo.sh $(DATA)

# PyTorch comes last: what it needs depends on the libraries of CUDA that are there.
gpu-check: all cuda
	@$(MAKE) --no-print-directory venv $(if $(PRETEND),gpu-pretend)
	scripts/gpucheck.sh

gpu-bundle: libs cuda
	scripts/gpucheck.sh pack

gpu-pretend: libs $(CUDA)
	@$(MAKE) --no-print-directory $(if $(V),,--silent) -j$(JOBS) -f test/pretendgpu/Makefile BUILD=$(BUILD) LIBTORCH=$(LIBTORCH)

gpu-steps: gpu-pretend
	STEPS_TABLE=1 go test -count=1 -v -run SteadySteps ./test/pretendgpu

# Root installs the browser; others are told.
web-check: libs
	@if ! command -v chromium >/dev/null && ! command -v chromium-browser >/dev/null && ! command -v google-chrome >/dev/null; then \
		if [ "$$(id -u)" = 0 ]; then apt-get update -qq && apt-get install -y -qq chromium; \
		else echo "missing Chromium; run: sudo apt-get install -y chromium" >&2; exit 1; fi; fi
	SCREENSHOTS=$(BUILD)/screenshots go test -count 1 -timeout 15m -run 'TestPage' ./web ./cmd

TLS ?= off
drills: all
	go test -tags long -timeout 60m ./worker ./test/testcluster
	./mp drill all --tls $(TLS) --out $(BUILD)/drills.json

MINUTES ?= 30
soak: all
	./mp drill soak --minutes $(MINUTES) --every 15s
	./mp drill soak --minutes $(MINUTES) --every 60s

image-root: all
	scripts/rootfs.sh $(BUILD)/image

slurm-check: all
	scripts/slurmcheck.sh

# The earlier version is built once, in a checkout of its own.
EARLIER ?= f326a48
upgrade-check: all
	scripts/upgrade/check.sh "$$(scripts/upgrade/earlier.sh $(EARLIER) $(BUILD) $(LIBTORCH))"

# A module of its own: mp needs no client of Kubernetes. The image that a cluster is upgraded to has the same program under another version.
kube-check: image-root gpu-pretend
	@if [ "$$(id -u)" != 0 ]; then echo "make kube-check makes namespaces and mounts: run it as root" >&2; exit 1; fi
	CONTROL_PLANE=$(CONTROL_PLANE) scripts/kube.sh $(BUILD)/kube
	rm -rf $(BUILD)/image-next && cp -al $(BUILD)/image $(BUILD)/image-next && rm $(BUILD)/image-next/usr/bin/mp
	go build -buildvcs=false -ldflags '$(GOLINK) -X mp/cmd/cli.version=next' -o $(BUILD)/image-next/usr/bin/mp .
	cd test/kubetest && MP=$(CURDIR)/mp IMAGE=$(BUILD)/image NEXT_IMAGE=$(BUILD)/image-next PRETEND=$(BUILD)/pretend TORCH_LIB=$(LIBTORCH)/lib \
		CONTROL_PLANE=$(or $(abspath $(CONTROL_PLANE)),$(BUILD)/kube/bin) KINDS=$(BUILD)/kube/kinds DATA=$(abspath $(DATA)) \
		go test -count=1 -timeout 90m -v -run '$(ONLY)' ./...

# torchattacks without what it does not need: torch is there, and its list of models is not read.
$(BUILD)/torchattacks/torchattacks/__init__.py: | venv
	$(BUILD)/venv/bin/python -m pip install --quiet --disable-pip-version-check --no-deps --target $(BUILD)/torchattacks torchattacks==3.5.1 scipy

IMAGES  ?= 500
EPS     ?= 0.25/255,0.5/255,1/255
ATTACKS ?= fgsm,pgd,apgd-ce,apgd-t,fab-t,square,autoattack
attack-compare: all $(BUILD)/torchattacks/torchattacks/__init__.py
	@if [ -z "$(DATA)" -o -z "$(CHECKPOINT)" ]; then echo "give DATA=DIR, a MiniPlaces folder, and CHECKPOINT=F, a SimpleNet" >&2; exit 64; fi
	TORCHATTACKS=$(BUILD)/torchattacks $(BUILD)/venv/bin/python attack/testdata/compare.py --data $(DATA) --checkpoint $(CHECKPOINT) \
		--images $(IMAGES) --eps $(EPS) --attacks $(ATTACKS)

# Versions are pinned here rather than in go.mod, so that nothing that mp is made of depends on these.
export STATICCHECK := honnef.co/go/tools/cmd/staticcheck@v0.8.2
export GOVULNCHECK := golang.org/x/vuln/cmd/govulncheck@v1.9.0
export GOTESTSUM   := gotest.tools/gotestsum@v1.13.0

# Everything CI checks.
test: all
	@LIBTORCH=$(LIBTORCH) scripts/test.sh $(PURE)

# Those without libtorch.
PURE := ./job ./data ./checkpoint ./metrics/... ./allreduce/... ./coordinator/... ./web ./protocol/... ./test/archtest ./test/shared ./ops/pixel
race: libs
	go test -race -short $(PURE)

# Ten minutes for each reader of files that strangers write.
FUZZTIME ?= 10m
fuzz: libs
	@for target in data:FuzzList data:FuzzPack data:FuzzUnpack checkpoint:FuzzSafetensors checkpoint:FuzzPickle checkpoint:FuzzZip job:FuzzJobFile allreduce:FuzzFixedPoint allreduce/rpc:FuzzFrame; do \
		go test ./$${target%%:*} -run '^$$' -fuzz "^$${target##*:}$$" -fuzztime $(FUZZTIME) || exit 1; done

RATIOS ?= .
ratios: all
	RATIOS='$(RATIOS)' go test -count=1 -timeout 60m -v -run RatiosHaveNotDropped ./cmd

CASES ?= 300
SEED  ?= $(shell date +%Y%m%d)
differential: all venv
	scripts/differential.sh --cases $(CASES) --seed $(SEED)

# All night: speed and results compared with PyTorch, the race detector, the readers of strangers' files, every drill, an hour of random faults. The table is build/nightly.md.
nightly: all
	scripts/nightly.sh

s3-check: all
	scripts/s3check.sh $(BUILD)

vet: libs
	go vet ./...

lint: vet
	go run $(STATICCHECK) ./...

# Known faults in what mp is made of: it asks vuln.go.dev. make test goes on where that cannot be reached, and says so.
vuln: libs
	go run $(GOVULNCHECK) ./...

# Writes the Go files of the protocol; the first run compiles buf, some minutes.
proto:
	go run github.com/bufbuild/buf/cmd/buf@v1.75.0 generate protocol --template protocol/mppb/buf.gen.yaml --path protocol/mppb

env:
	@echo "export CGO_CFLAGS='$(CGO_CFLAGS)'"
	@echo "export CGO_LDFLAGS='$(CGO_LDFLAGS)'"

clean:
	rm -rf $(OBJ) $(LIB) mp
