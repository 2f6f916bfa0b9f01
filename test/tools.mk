# Installs and builds what the tests need, in build/. The Makefile includes this file.
.PHONY: venv peers gpu-pretend gpu-tests gpu-networks system-tools

## Tools for tests

venv: $(TORCH) ## create build/venv/bin/python with the same torch, for comparisons with PyTorch
	@scripts/setup/venv.sh $(BUILD)/venv $(dir $(LIBTORCH))

peers: venv $(BUILD)/torchattacks/installed ## create build/pretrained/bin/python, which also has timm, transformers, onnxruntime and scikit-learn
	@scripts/setup/peers.sh

gpu-pretend: libs cuda-headers ## build the simulated GPU in build/pretend
	@$(MAKE) --no-print-directory $(if $(V),,--silent) -j$(JOBS) -f test/pretendgpu/Makefile BUILD=$(BUILD) LIBTORCH=$(LIBTORCH)

gpu-tests: libs ## write build/gpu.test, which runs the simulator's numerical tests on a real GPU, without Go
	$(Q)go test -c -vet=off -ldflags '-s $(GOLINK)' -o $(BUILD)/gpu.test ./test/pretendgpu

system-tools:
	-@scripts/testtools.sh chromium fonts-dejavu-core

gpu-networks: venv
	@mkdir -p $(BUILD)/networks
	$(BUILD)/venv/bin/python test/pretendgpu/testdata/networks.py $(BUILD)/networks

# Libraries for build/venv's interpreter. Their lists name the dependencies that are used, so that pip fetches no second torch.
$(patsubst %,$(BUILD)/%/installed,captum robustbench tensorboard torchattacks): $(BUILD)/%/installed: scripts/requirements/%.txt
	$(Q)rm -rf $(@D) && python3 $(PIP) install --quiet --no-compile --no-deps --target $(@D) -r $< && touch $@

# Servers have environments of their own.
$(patsubst %,$(BUILD)/%/installed,mlflow tensorboard-server): $(BUILD)/%/installed: scripts/requirements/%.txt
	$(Q)python3 -m venv --clear $(@D) && $(@D)/bin/python $(PIP) install --quiet -r $< && touch $@
