# The checks beyond make test and make lint. The Makefile includes this file.

LONG_TEST := MPTEST_LONG=1 go test -count=1

## Other stages of CI, and parts of them
.PHONY: test-integration test-simulator test-package vet vuln web-check

test-integration: system ## the commands, workers, the web page and Python; the race detector on coordinator and allreduce
	@scripts/ci/stages.sh integration

test-simulator: system ## compile the CUDA sources, and test on the simulated GPU
	@scripts/ci/stages.sh simulator

test-package: system ## build the wheel, install it and train with it
	@scripts/ci/stages.sh package

vet: libs ## go vet
	go vet ./...

vuln: libs ## check dependencies for known vulnerabilities
	@scripts/ci/stages.sh vuln

web-check: libs ## browser tests in headless Chromium, with screenshots in build/screenshots
	@scripts/testtools.sh chromium
	SCREENSHOTS=$(BUILD)/screenshots go test -count 1 -timeout 15m -run 'TestPage|TestWebPage|TestOpenPage' ./run/web ./cmd/training

## Long tests
.PHONY: nightly slow-tests race fuzz goldens recipes-check differential pretrained-check sweep docs-check speed-check ratios layouts sequences drills soak

nightly: all ## slow-tests and the other long checks, for hours; results in build/nightly.md
	scripts/ci/nightly.sh

slow-tests: all gpu-pretend gpu-networks peers system-tools ## all Go tests, including those marked as long
	OMP_WAIT_POLICY=passive $(LONG_TEST) -timeout 4h ./...

race: all gpu-pretend peers system-tools ## all packages under the race detector
	scripts/ci/race.sh go test -race -timeout 4h ./...

FUZZTIME ?= 3m
fuzz: libs ## every fuzz target for three minutes (FUZZTIME=, ONLY=REGEXP)
	scripts/ci/fuzz.sh $(FUZZTIME) '$(ONLY)'

goldens: libs venv ## the attacks against all golden images (MPTEST_SHARED=DIR: the reference files)
	$(LONG_TEST) -timeout 60m ./attack

recipes-check: gpu-pretend venv peers ## every published recipe and example method against PyTorch, on two workers and on simulated GPUs; mixed GPUs
	$(LONG_TEST) -timeout 60m -run 'Recipe|ExampleMethods|MixedGPUTypes' ./data/augment ./worker/train ./test/pretendgpu

CASES ?= 300
SEED  ?= $(shell date +%Y%m%d)
differential: all venv ## 300 random cases against PyTorch, 40 minutes (CASES=, SEED=)
	scripts/interop/differential.sh --cases $(CASES) --seed $(SEED)

pretrained-check: all venv ## Hugging Face models and exports against timm, transformers and onnxruntime; the examples
	scripts/interop/pretrainedcheck.sh

sweep: all peers gpu-pretend $(BUILD)/robustbench/installed ## a model of every family in timm, torchvision and RobustBench against PyTorch, 30 minutes (ONLY=REGEXP, SEED=, TABLE=1)
	PATH="$(CURDIR):$$PATH" $(BUILD)/pretrained/bin/python test/sweep/sweep.py --robustbench $(BUILD)/robustbench --gpu-check fp32,bf16 --seed $(SEED) --only '$(ONLY)' \
		$(if $(TABLE),--table docs/model-families.md)

docs-check: all gpu-pretend peers ## the commands of the README and the Quickstart, on two simulated GPUs and the CPU
	$(LONG_TEST) -timeout 30m ./docs

speed-check: all peers ## training, inference and attack speed against scripts/bench/RESULTS.md; needs an idle machine (ONLY=REGEXP)
	scripts/bench/benchmarks.py --check '$(or $(ONLY),.)'

ratios: all peers ## speed of ten families against PyTorch, onnxruntime and torchattacks, on any idle CPU (RATIOS=OPTIONS)
	scripts/bench/ratios.py $(RATIOS)

LAYOUTS ?= 20000
layouts: libs ## dataset detection on 20,000 generated layouts and 90 large ones, ten minutes (LAYOUTS=, SEED=)
	go test -count=1 -timeout 0 -v ./test/layouts -first $(SEED)00000 -layouts $(LAYOUTS)
	go test -count=1 -timeout 0 -v ./test/layouts -first $(SEED)00000 -layouts 90 -scale 50 -run 'GeneratedLayouts|AsValData'

# Each SEED selects other sequences. They wait for timeouts half of the time, so two run per core.
SEQUENCES ?= 3000
sequences: gpu-pretend ## 3,000 random sequences of cluster commands and faults against a model, four hours (SEQUENCES=, SEED=)
	go test -count=1 -timeout 0 -parallel $$((2 * $$(nproc))) ./test/sequences -run 'TestSequences|TestStorageFaults|TestDeliveries' -seed $(SEED)00000 -seeds $$((($(SEQUENCES) + 2) / 3)) -shrink
	go test -count=1 -timeout 0 ./test/sequences -run 'TestDatasetEdits|TestRestores' -seed $(SEED)00000 -seeds $$((($(SEQUENCES) + 19) / 20))
	go test -count=1 -timeout 0 ./test/sequences -run TestViewsAgree -seed $(SEED)00000 -seeds $$((($(SEQUENCES) + 99) / 100))

TLS ?= off
drills: all ## every fault of mp drill, 30 minutes; some need root (TLS=on)
	./mp drill all --tls $(TLS) --out $(BUILD)/drills.json
	if [ $$(id -u) = 0 ]; then ./mp drill kill term leader --network 100 --tls $(TLS) --out $(BUILD)/drills-network.json; else echo 'skipped --network: it needs root'; fi

MINUTES ?= 30
soak: all ## random faults every 15 s for 30 minutes, then every 60 s (MINUTES=)
	./mp drill soak --minutes $(MINUTES) --every 15s
	./mp drill soak --minutes $(MINUTES) --every 60s

## Measure
.PHONY: benchmarks memory-bench

benchmarks: all peers ## regenerate the speed tables of scripts/bench/RESULTS.md; 45 minutes on an idle machine (ONLY=REGEXP)
	scripts/bench/benchmarks.py $(if $(ONLY),--only '$(ONLY)')

memory-bench: all venv ## measure the memory of workers with 103 million parameters
	$(BUILD)/venv/bin/python scripts/bench/memorybench.py ./mp

## GPU
.PHONY: gpu-check gpu-ratios gpu-scaling gpu-steps

# PyTorch comes last: what it needs depends on the libraries of CUDA that are there.
gpu-check: all cuda ## mp doctor gpu with this build (DEVICE=cpu: on the CPU, PRETEND=1: simulated GPU)
	@$(MAKE) --no-print-directory venv $(if $(PRETEND),gpu-pretend)
	$(if $(PRETEND),test/pretendgpu/run.sh) ./mp doctor gpu --device $(or $(DEVICE),0) --python $(or $(PYTHON),$(BUILD)/venv/bin/python) \
		--out $(BUILD)/gpu-report.txt $(if $(PRETEND)$(filter cpu,$(DEVICE)),--quick)

gpu-ratios: all cuda peers ## nine workloads against torch.compile in a CUDA graph, with profiles, in build/gpu-ratios.txt (RATIOS=OPTIONS)
	set -o pipefail; ./mp bench gpu $(RATIOS) | tee $(BUILD)/gpu-ratios.txt

GPUS ?= 0,1
gpu-scaling: all cuda ## training speed on one GPU and on several, compared with DDP (GPUS=0,1; GPUS=cpu: a rehearsal)
	@$(MAKE) --no-print-directory venv
	$(BUILD)/venv/bin/python scripts/gpuscaling.py --mp ./mp --device $(GPUS) --runs $(BUILD)/gpu-scaling \
		$(if $(filter cpu,$(GPUS)),--torch-cpu --size 32 --batch 4 --steps 3 --pgd 2,--size 128 --batch 128 --steps 64 --pgd 10)

gpu-steps: gpu-pretend gpu-networks ## count a training step's GPU calls on the simulated GPU, and test the slow fallbacks
	$(LONG_TEST) -timeout 90m -v -run 'AttackIsCaptured|MethodWithState|SteadySteps|NCCL|Yield|WrongKernel|ActivationTraffic|SharedMuon' ./test/pretendgpu
	$(LONG_TEST) -timeout 30m -parallel 8 -v -run Hung ./test/pretendgpu

## Checks against other software, which these targets download or build
.PHONY: attack-compare explain-compare tensorboard-check mlflow-check s3-check slurm-check kube-check upgrade-check

IMAGES  ?= 500
EPS     ?= 0.25/255,0.5/255,1/255
ATTACKS ?= fgsm,pgd,apgd-ce,apgd-t,fab-t,square,autoattack
attack-compare: all venv $(BUILD)/torchattacks/installed ## mp attack against torchattacks, for hours (DATA=DIR CHECKPOINT=FILE; IMAGES=, EPS=, ATTACKS=)
	@if [ -z "$(DATA)" -o -z "$(CHECKPOINT)" ]; then echo "set DATA=DIR (a MiniPlaces folder) and CHECKPOINT=FILE (a SimpleNet checkpoint)" >&2; exit 64; fi
	TORCHATTACKS=$(BUILD)/torchattacks $(BUILD)/venv/bin/python attack/testdata/compare.py --data $(DATA) --checkpoint $(CHECKPOINT) \
		--images $(IMAGES) --eps $(EPS) --attacks $(ATTACKS)

explain-compare: all venv $(BUILD)/captum/installed ## mp explain against captum (DATA=DIR CHECKPOINT=FILE)
	@if [ -z "$(DATA)" -o -z "$(CHECKPOINT)" ]; then echo "set DATA=DIR (a MiniPlaces folder) and CHECKPOINT=FILE (a SimpleNet checkpoint)" >&2; exit 64; fi
	CAPTUM=$(BUILD)/captum $(BUILD)/venv/bin/python model/explain/testdata/compare.py --data $(DATA) --checkpoint $(CHECKPOINT)

tensorboard-check: venv $(BUILD)/tensorboard/installed $(BUILD)/tensorboard-server/installed ## read the event files with TensorBoard
	TENSORBOARD=$(BUILD)/tensorboard TENSORBOARD_SERVER=$(BUILD)/tensorboard-server/bin/python go test -count=1 -v -run Real ./run/metrics/tensorboard

mlflow-check: $(BUILD)/mlflow/installed ## log a run to an MLflow server
	MLFLOW=$(BUILD)/mlflow/bin/mlflow go test -count=1 -v -run Real ./run/metrics/mlflow

s3-check: all ## copy checkpoints to versitygw (S3_ENDPOINT=URL: your own server)
	scripts/interop/s3check.sh $(BUILD)

slurm-check: all gpu-pretend ## run the Slurm scripts on a local Slurm; needs root, slurm-wlm and munge
	scripts/interop/slurmcheck.sh

# A module of its own: mp needs no client of Kubernetes. The image that a cluster is upgraded to has the same program under another version.
kube-check: image-root gpu-pretend peers ## run the manual's commands and the manifests on a Kubernetes control plane; needs root (CONTROL_PLANE=DIR, DATA=DIR, EARLIER_IMAGE=DIR, ONLY=REGEXP)
	@if [ "$$(id -u)" != 0 ]; then echo "make kube-check creates namespaces and mounts: run it as root" >&2; exit 1; fi
	CONTROL_PLANE=$(CONTROL_PLANE) scripts/interop/kube.sh $(BUILD)/kube
	rm -rf $(BUILD)/image-next && cp -al $(BUILD)/image $(BUILD)/image-next && rm $(BUILD)/image-next/usr/bin/mp
	go build -buildvcs=false -ldflags '$(GOLINK) -X mp/cmd/cli.version=next' -o $(BUILD)/image-next/usr/bin/mp .
	cd test/kubetest && MP=$(CURDIR)/mp IMAGE=$(BUILD)/image NEXT_IMAGE=$(BUILD)/image-next PRETEND=$(BUILD)/pretend TORCH_LIB=$(LIBTORCH)/lib \
		CONTROL_PLANE=$(or $(abspath $(CONTROL_PLANE)),$(BUILD)/kube/bin) KINDS=$(BUILD)/kube/kinds KUEUE=$(BUILD)/kube/kueue DATA=$(abspath $(DATA)) \
		EARLIER_IMAGE=$(abspath $(EARLIER_IMAGE)) MP_PYTHON=$(BUILD)/pretrained/bin/python go test -count=1 -timeout 90m -v -run '$(ONLY)' ./...

# The earlier version is built once, in a checkout of its own.
EARLIER ?= 4cec4eef
upgrade-check: all ## upgrade a training cluster from the latest release, three minutes (EARLIER=COMMIT)
	scripts/upgrade/check.sh "$$(scripts/upgrade/earlier.sh $(EARLIER) $(BUILD) $(LIBTORCH))"
