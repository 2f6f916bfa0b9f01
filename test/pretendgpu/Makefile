# Makes the pretend GPU in BUILD/pretend: `make gpu-pretend` runs this from the top of the repository.
#
#   driver/   the driver and CUDA's libraries, which come before real ones
#   lib/      mp's own libraries, with its CUDA kernels compiled for the processor

SRC     := test/pretendgpu/csrc
OUT     := $(BUILD)/pretend
DRIVER  := $(OUT)/driver
REST    := $(OUT)/obj/rest
CXX     := g++
CUDA    := -isystem $(BUILD)/cuda/nvidia/cu13/include -isystem $(BUILD)/cuda/nvidia/nccl/include
FLAGS   := -std=c++23 -O2 -fPIC -Wall -Wextra $(if $(WERROR),-Werror)
RUNTIME := $(addprefix $(OUT)/obj/,clock.o devices.o errors.o graphs.o kernels.o memory.o races.o removedwaits.o streams.o)
KERNELS := $(addprefix $(OUT)/obj/,update.o fixed.o gather.o random.o tally.o fusednorm.o layerscale.o maxpool.o)
HEADERS := $(wildcard $(SRC)/*.h $(SRC)/language/*.h ops/csrc/*.h ops/csrc/*.cuh ops/pixel/csrc/*.h)
OWN     := $(patsubst $(BUILD)/lib/%,$(OUT)/lib/%,$(filter-out %/libmpcuda.so,$(wildcard $(BUILD)/lib/*.so)))

all: $(DRIVER)/libcudart.so.13 $(DRIVER)/libnccl.so.2 $(DRIVER)/libnvidia-ml.so.1 $(OUT)/lib/libmpcuda.so $(OUT)/lib/libpretendoperations.so $(OWN)

$(shell mkdir -p $(REST) $(OUT)/lib $(DRIVER))

$(OUT)/obj/%.o: $(SRC)/%.cc $(HEADERS)
	$(CXX) $(FLAGS) $(CUDA) -c $< -o $@
$(OUT)/obj/fibers.o: $(SRC)/language/fibers.cc $(HEADERS)
	$(CXX) $(FLAGS) $(CUDA) -c $< -o $@
$(OUT)/obj/operations.o: CUDA += -isystem $(LIBTORCH)/include

# mp's kernels: a launch is written in C++ as a call. Without fused multiply-adds they give the bits that a GPU gives.
$(OUT)/obj/%.cu.cc: ops/csrc/%.cu
	sed -Ef $(SRC)/language/launch.sed $< >$@
$(OUT)/obj/%.cu.cc: ops/pixel/csrc/%.cu
	sed -Ef $(SRC)/language/launch.sed $< >$@
$(KERNELS): $(OUT)/obj/%.o: $(OUT)/obj/%.cu.cc $(HEADERS)
	$(CXX) $(FLAGS) -ffp-contract=off -I$(SRC)/language -Iops/csrc -Iops/pixel/csrc $(CUDA) -c $< -o $@

$(OUT)/obj/graph.o $(OUT)/obj/collectives.o: $(OUT)/obj/%.o: ops/csrc/cuda/%.cc $(HEADERS)
	$(CXX) $(FLAGS) -isystem $(LIBTORCH)/include -Iops/csrc $(CUDA) -c $< -o $@

# The libraries beside the driver and the runtime, and what libtorch asks these two for that is not written here.
$(REST)/runtime.c: $(SRC)/libraries.sh $(SRC)/answers.c
	$(SRC)/libraries.sh $(LIBTORCH)/lib $(DRIVER) $(REST)
$(REST)/driver.c $(REST)/nccl.c: $(REST)/runtime.c
$(REST)/%.o: $(REST)/%.c
	gcc -O1 -fPIC -w -c $< -o $@

$(DRIVER)/libcuda.so.1: $(OUT)/obj/driver.o $(OUT)/obj/libtorch.o $(REST)/driver.o
$(DRIVER)/libnccl.so.2: $(OUT)/obj/nccl.o $(REST)/nccl.o $(DRIVER)/libcudart.so.13
$(DRIVER)/libnvidia-ml.so.1: $(OUT)/obj/management.o
$(DRIVER)/libcudart.so.13: $(RUNTIME) $(REST)/runtime.o $(DRIVER)/libcuda.so.1 $(SRC)/cudart.map
$(DRIVER)/libcudart.so.13: private LINK := -Wl,--version-script=$(SRC)/cudart.map
$(DRIVER)/%:
	$(CXX) -shared $(filter-out %.map,$^) -o $@ -Wl,-soname,$(@F) $(LINK)

$(OUT)/lib/libmpcuda.so: $(KERNELS) $(addprefix $(OUT)/obj/,graph.o collectives.o fibers.o) $(DRIVER)/libcudart.so.13
	$(CXX) -shared $^ -o $@
$(OUT)/lib/libpretendoperations.so: $(OUT)/obj/operations.o $(DRIVER)/libcudart.so.13
	$(CXX) -shared $^ -o $@ -L$(LIBTORCH)/lib -ltorch_cpu -lc10
$(OWN): $(OUT)/lib/%: $(BUILD)/lib/%
	cp $< $@
