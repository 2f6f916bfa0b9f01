# Downloads libtorch and CUDA, and compiles the native libraries into build/lib. The Makefile includes this file.

SITE       := $(BUILD)/site
LIB        := $(BUILD)/lib
OBJ        := $(BUILD)/obj
GPUOBJ     := $(OBJ)/cuda$(subst /,-,$(CUDA_TOOLKIT))
LIBTORCH   ?= $(SITE)/torch
CXX        := g++
GOTORCH    := github.com/wangkuiyi/gotorch
GOTORCH_AT := $(shell sed -n 's|.*$(GOTORCH) ||p' go.mod)

CXXFLAGS   := -std=c++23 -O3 -fPIC -fvisibility=default -MMD -MP
# Only CI sets WERROR=1: a new compiler's warnings must not fail a user's build.
OURS       := -Wall -Wextra $(if $(WERROR),-Werror)

# GPUs: sm_75 is the oldest that libtorch has; sm_80 code runs on all of generation 8; from the last entry the driver compiles for newer ones than are named here.
# CUDA_TOOLKIT=DIR compiles with an installed toolkit instead of the downloaded one, as a driver for CUDA 12 requires.
TOOLKIT    := $(or $(CUDA_TOOLKIT),$(BUILD)/cuda/nvidia/cu13)
NVCC       := $(TOOLKIT)/bin/nvcc
CUDA       := $(BUILD)/cuda/nvcc.txt
PATCHED    := $(BUILD)/cuda/patched
NCCL       := $(BUILD)/cuda/nccl.txt
# Toolkits before 12.8 lack sm_100.
GENERATIONS ?= 75 80 90a $(if $(CUDA_TOOLKIT),$(shell $(NVCC) --list-gpu-code | sed -n 's/^sm_100$$/100/p'),100)
# C++20 is the newest standard of nvcc 13.0, and so of the headers that it shares with g++.
# nvcc refuses any g++ that is newer than itself, although g++ compiles only the code that launches the kernels.
NVFLAGS    := -std=c++20 -O3 -MMD -MP -allow-unsupported-compiler $(if $(WERROR),-Werror all-warnings) $(addprefix -Xcompiler=,-fPIC $(OURS)) \
              $(foreach sm,$(GENERATIONS),-gencode arch=compute_$(sm),code=sm_$(sm)) \
              -gencode arch=compute_$(lastword $(GENERATIONS)),code=compute_$(lastword $(GENERATIONS))

TORCHFLAGS := -isystem $(LIBTORCH)/include -isystem $(LIBTORCH)/include/torch/csrc/api/include
TORCHLINK  := -L$(LIBTORCH)/lib -ltorch_cpu -lc10 -Wl,--enable-new-dtags,-rpath,$(LIBTORCH)/lib -Wl,-rpath,'$$ORIGIN/../site/torch/lib'

OPS_SRC    := $(wildcard ops/csrc/*.cc)
ALONE      := $(addprefix ops/csrc/,winograd_cpu.cc ownconv_cpu.cc fixed.cc bitpack.cc product.cc tokenrows.cc)
# packed/ comes first, because ownconv.cc makes another Geometry global.
TOGETHER   := ops/csrc/packed/layers.cc ops/csrc/packed/fusion.cc $(filter-out $(ALONE),$(OPS_SRC))
PIXEL_SRC  := $(wildcard ops/pixel/csrc/*.cc)
CUDA_SRC   := $(wildcard ops/csrc/*.cu ops/pixel/csrc/*.cu)
CUDA_OBJ   := $(patsubst ops/csrc/%.cu,$(GPUOBJ)/ops/%.o,$(patsubst ops/pixel/csrc/%.cu,$(GPUOBJ)/pixel/%.o,$(CUDA_SRC))) $(addprefix $(GPUOBJ)/ops/,graph.o collectives.o)
PACKED_OBJ := $(addprefix $(OBJ)/ops/packed/,convolution.o bands.o)
KERNEL_OBJ := $(addprefix $(OBJ)/ops/,packed/kernels-avx2.o packed/kernels-avx512f.o norm/kernels-sse2.o norm/kernels-avx2.o norm/kernels-avx512f.o)
OPS_OBJ    := $(OBJ)/ops/together.o $(PACKED_OBJ) $(ALONE:ops/csrc/%.cc=$(OBJ)/ops/%.o) $(KERNEL_OBJ)
GOTORCH_OBJ := $(OBJ)/gotorch-$(GOTORCH_AT).o
PIXEL_OBJ  := $(PIXEL_SRC:ops/pixel/csrc/%.cc=$(OBJ)/pixel/%.o)
# make takes these in order, in passes. What waits for the download precedes all else, so that a pass starts the longest jobs first.
LIBS       := $(OBJ)/ops/together.o $(GOTORCH_OBJ) $(LIB)/libtorch.so $(LIB)/libmpops.so $(LIB)/libcgotorch.so $(LIB)/libmppixel.so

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

# $(call record,FILE,VALUE) defines a file that is rewritten when the value changes, so that targets can depend on a setting.
# Like that of a download, its recipe compares again: in `make all peers`, the first goal's sub-make has already updated the file.
define record
ifneq ($(strip $2),$(shell cat $1 2>/dev/null))
$1: FORCE
endif
$1:
	@mkdir -p $$(@D)
	@grep -sqxF -e '$(strip $2)' $$@ || echo '$(strip $2)' >$$@
endef
$(eval $(call record,$(OBJ)/libtorch-path,$(abspath $(LIBTORCH))))
$(eval $(call record,$(OBJ)/together-sources,$(abspath $(TOGETHER))))
$(eval $(call record,$(OBJ)/cuda-toolkit,$(TOOLKIT)))
# A wheel must never get CI's kernels, which are for one generation.
$(eval $(call record,$(GPUOBJ)/generations,$(GENERATIONS)))
TORCH      += $(OBJ)/libtorch-path

# The cgo directives in ops/ops.go name this link.
ifneq ($(abspath $(LIBTORCH)),$(shell readlink $(BUILD)/libtorch))
$(BUILD)/libtorch: FORCE
endif
$(BUILD)/libtorch:
	@mkdir -p $(@D) && ln -sfnT $(abspath $(LIBTORCH)) $@

# An object depends on the flags in this file, and on the headers that its compiler recorded.
OBJECTS    := $(GOTORCH_OBJ) $(OPS_OBJ) $(PIXEL_OBJ) $(CUDA_OBJ)
$(OBJECTS): ops/native.mk
# Without this rule, make would try to link kernels-avx2.d from kernels-avx2.d.o.
$(OBJECTS:.o=.d): ;
include $(wildcard $(OBJECTS:.o=.d))

$(LIBTORCH)/lib/libtorch_cpu.so:
	@echo "LIBTORCH=$(LIBTORCH) does not contain lib/libtorch_cpu.so: set it to site-packages/torch of torch 2.11.0, or unset it" >&2; exit 1

# Only a changed version downloads again: all C++ is recompiled afterwards.
versions    = $(shell sed -n 's/^\([a-z][^ =]*\)=*\([^ ]*\).*/\1=\2/p' $1 2>/dev/null)
outdated    = $(if $(filter-out $(call versions,$1),$(call versions,scripts/wheels/$(notdir $1))),$1)
download    = $(if $(call outdated,$@),$(call step,$1,download $*,scripts/libtorch.sh $(@D) $* && cp scripts/wheels/$*.txt $@))
$(foreach list,$(SITE)/libtorch.txt $(SITE)/gpu.txt $(CUDA) $(NCCL),$(call outdated,$(list))): FORCE
$(SITE)/libtorch.txt $(SITE)/gpu.txt: $(SITE)/%.txt:
	$(call download,40)

# It is empty: see ops/ops.go.
$(LIB)/libtorch.so:
	@mkdir -p $(LIB)
	@echo | $(CXX) -shared -x c++ - -o $@

# One translation unit for all of gotorch, and one for those of our files that share their flags: each file includes all of torch, and
# reading that takes longer than compiling the rest.
$(GOTORCH_OBJ): ops/csrc/gotorch/gotorch.cc $(TORCH)
	@mkdir -p $(@D)
	$(call step,40,compile gotorch,go mod download $(GOTORCH) && \
		$(CXX) $(CXXFLAGS) -O1 -w -I$(<D) $(TORCHFLAGS) -I"$$(go list -m -f '{{.Dir}}' $(GOTORCH))" -c $< -o $@)

$(LIB)/libcgotorch.so: $(GOTORCH_OBJ)
	@mkdir -p $(LIB)
	$(Q)$(CXX) -shared $^ -o $@ $(TORCHLINK)

# at::parallel_for is a plain loop where OpenMP is off. The runtime is libtorch's own: nothing links another.
$(OBJ)/ops/%.o: CXXFLAGS += -fopenmp
# The longest job. With a rule of its own for together.cc, make would reach it one pass later, after all other objects.
$(OBJ)/ops/together.o: $(OBJ)/together-sources $(TORCH)
	@mkdir -p $(@D)
	@printf '#include "%s"\n' $(abspath $(TOGETHER)) >$(@:.o=.cc)
	$(call step,90,compile ops,$(CXX) $(CXXFLAGS) $(OURS) $(TORCHFLAGS) -Iops/csrc -c $(@:.o=.cc) -o $@)
$(OBJ)/ops/%.o: ops/csrc/%.cc $(TORCH)
	@mkdir -p $(@D)
	$(call step,10,compile $(notdir $<),$(CXX) $(CXXFLAGS) $(OURS) $(TORCHFLAGS) -c $< -o $@)

# Square roots without errno vectorise; without fused multiply-adds the CPU and the GPU compute the same bits.
$(OBJ)/ops/together.o: CXXFLAGS += -fno-math-errno -fno-trapping-math -ffp-contract=off
# It is mostly calls of libtorch, so only its few loops need the passes of -O3. Without -fexpensive-optimizations, g++ omits vzeroupper.
$(OBJ)/ops/together.o: CXXFLAGS += -O1 -fexpensive-optimizations -fstrict-aliasing -funswitch-loops -ftree-vectorize -fvect-cost-model=dynamic
# g++ 16 wrongly warns of its constexpr function pointers.
$(OBJ)/ops/winograd_cpu.o: CXXFLAGS += -Wno-invalid-constexpr
$(OBJ)/ops/fixed.o: CXXFLAGS += -fno-math-errno -fno-trapping-math
$(GPUOBJ)/ops/update.o $(GPUOBJ)/ops/random.o $(GPUOBJ)/ops/fusednorm.o: NVFLAGS += -fmad=false

# Without fused multiply-adds, a batch norm that the backward pass computes again has the same bits.
$(OBJ)/ops/norm/kernels-%.o: ops/csrc/norm/kernels.cc
	@mkdir -p $(@D)
	$(call step,2,compile batch norm for $*,$(CXX) $(CXXFLAGS) $(OURS) -O2 -m$* -fno-trapping-math -ffp-contract=off -c $< -o $@)
$(OBJ)/ops/packed/kernels-%.o: ops/csrc/packed/kernels.cc
	@mkdir -p $(@D)
	$(call step,8,compile kernels for $*,$(CXX) $(CXXFLAGS) $(OURS) -O2 -m$* -mfma -ffp-contract=off -c $< -o $@)

$(LIB)/libmpops.so: $(OPS_OBJ) | $(BUILD)/libtorch
	@mkdir -p $(LIB)
	$(Q)$(CXX) -shared $^ -o $@ $(TORCHLINK)

# Resizing has floats whose last bit counts.
$(OBJ)/pixel/resize.o $(OBJ)/pixel/fit.o: CXXFLAGS += -ffp-contract=off
$(OBJ)/pixel/%.o: ops/pixel/csrc/%.cc
	@mkdir -p $(@D)
	$(call step,2,compile $(notdir $<),$(CXX) $(CXXFLAGS) $(OURS) -c $< -o $@)

$(LIB)/libmppixel.so: $(PIXEL_OBJ)
	@mkdir -p $(LIB)
	$(Q)$(CXX) -shared $^ -o $@ -ljpeg

## CUDA

.PHONY: cuda cuda-headers
cuda: system ## compile the CUDA sources (no GPU needed; CUDA_TOOLKIT=DIR: with an installed toolkit)
	@$(BUILDING) $(MAKE) --no-print-directory -j$(JOBS) $(LIB)/libmpcuda.so

$(CUDA) $(NCCL): $(BUILD)/cuda/%.txt:
	$(call download,20)

cuda-headers: $(PATCHED) $(NCCL)

$(PATCHED): $(CUDA)
	$(Q)scripts/setup/cudaheaders.sh $(@D)/nvidia/cu13 && touch $@

$(GPUOBJ)/ops/%.o: ops/csrc/%.cu $(PATCHED) $(GPUOBJ)/generations
	@mkdir -p $(@D)
	$(call step,20,compile $(notdir $<),$(NVCC) $(NVFLAGS) -c $< -o $@)

$(GPUOBJ)/pixel/%.o: ops/pixel/csrc/%.cu $(PATCHED) $(GPUOBJ)/generations
	@mkdir -p $(@D)
	$(call step,20,compile $(notdir $<),$(NVCC) $(NVFLAGS) -c $< -o $@)

# What calls CUDA's runtime and has no kernels.
$(GPUOBJ)/ops/%.o: ops/csrc/cuda/%.cc $(CUDA) $(NCCL) $(TORCH)
	@mkdir -p $(@D)
	$(call step,10,compile $(notdir $<),$(CXX) $(CXXFLAGS) $(OURS) $(TORCHFLAGS) -isystem $(TOOLKIT)/include -isystem $(BUILD)/cuda/nvidia/nccl/include -Iops/csrc -c $< -o $@)

$(LIB)/libmpcuda.so: $(CUDA_OBJ) $(OBJ)/cuda-toolkit
	@mkdir -p $(LIB)
	$(Q)$(CXX) -shared $(CUDA_OBJ) -o $@ -L$(TOOLKIT)/lib64 -L$(TOOLKIT)/lib -Wl,-z,defs -Wl,--exclude-libs,ALL -lcudart_static -lrt -lpthread -ldl
