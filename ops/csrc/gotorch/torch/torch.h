// Replaces libtorch's header of this name with the parts that gotorch uses. The original includes every module
// and data loader of the C++ frontend, which take longer to parse than the rest.
#pragma once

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
