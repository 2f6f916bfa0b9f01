// gotorch's C++, all of it, as the module cache has it.
// These are the parts of libtorch that it uses; torch/torch.h in this folder hides the rest.
#include <ATen/Parallel.h>
#include <torch/cuda.h>
#include <torch/nn/functional/activation.h>
#include <torch/nn/functional/batchnorm.h>
#include <torch/nn/functional/conv.h>
#include <torch/nn/functional/linear.h>
#include <torch/nn/functional/loss.h>
#include <torch/nn/functional/pooling.h>
#include <torch/nn/init.h>
#include <torch/optim/adam.h>
#include <torch/optim/sgd.h>
#include <torch/serialize.h>
#include <torch/types.h>

// gotorch declares pointers to these, and never uses them.
namespace torch::data::datasets {
class MNIST;
}
namespace torch::data::transforms {
template <typename Target = Tensor>
struct Normalize;
}

#include <algorithm>

#define SetNumThreads gotorch_SetNumThreads
#include "cgotorch/cuda.cc"
#include "cgotorch/device.cc"
#include "cgotorch/functional.cc"
#include "cgotorch/init.cc"
#include "cgotorch/memory.cc"
#include "cgotorch/optim.cc"
#include "cgotorch/pickle.cc"
#include "cgotorch/tensor.cc"
#include "cgotorch/torch.cc"
#undef SetNumThreads

// Stands in for gotorch's function of this name, which its init calls with half the processors: none where there is one,
// and libtorch's exception would end the process before main. A device sets its own number of threads anyway.
extern "C" void SetNumThreads(int32_t n) { at::set_num_threads(std::max(n, 1)); }
