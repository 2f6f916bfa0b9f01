// An autograd node whose backward pass is a closure. Unlike torch::autograd::Function it does not copy the incoming gradient's
// handle, so the closure can find out whether it may overwrite that gradient.
#pragma once

#include <ATen/ops/empty.h>
#include <ATen/record_function.h>
#include <torch/csrc/autograd/function.h>
#include <torch/csrc/autograd/functions/utils.h>
#include <torch/csrc/autograd/saved_variable.h>

#include <algorithm>
#include <functional>
#include <vector>

namespace mp {

inline bool gets_gradient(const at::Tensor &t) { return t.defined() && t.requires_grad() && at::GradMode::is_enabled(); }

// Returns the destination of an elementwise function of a gradient that is dense in format: the gradient itself if nothing else refers
// to it, which reduces memory traffic. Autograd's engine accumulates in place under the same condition.
inline at::Tensor reuse_or_allocate(const at::Tensor &gradient, at::MemoryFormat format) {
  const bool is_private = gradient.use_count() == 1 && gradient.storage().use_count() == 1;
  // Dimensions of size 1 may have any stride, from which libtorch would infer another format and choose other kernels.
  return is_private && gradient.suggest_memory_format() == format ? gradient : at::empty(gradient.sizes(), gradient.options(), format);
}

class BackwardNode final : public torch::autograd::Node {
 public:
  using Tensors = std::vector<at::Tensor>;
  // Returns one gradient per input. dy is dense in the node's memory format.
  using Closure = std::function<Tensors(BackwardNode &, const at::Tensor &dy)>;

  struct Operation {
    const char *name;  // in profiles and errors
    at::MemoryFormat format;
    Tensors inputs, saved;  // may be undefined; saved may contain the output
  };

  // Makes output differentiable if any input is.
  static void attach(const at::Tensor &output, const Operation &operation, Closure closure) {
    if (std::ranges::none_of(operation.inputs, gets_gradient)) return;
    const std::shared_ptr<BackwardNode> node(new BackwardNode, torch::autograd::deleteNode);
    node->name_ = operation.name, node->format_ = operation.format, node->closure_ = std::move(closure);
    node->set_next_edges(torch::autograd::collect_next_edges(operation.inputs));
    torch::autograd::set_history(output, node);
    for (const at::Tensor &t : operation.saved) node->saved_.emplace_back(t, t.is_same(output));
  }

  bool needs_gradient(size_t input) const { return task_should_compute_output(input); }
  at::Tensor saved(size_t index) { return saved_[index].unpack(shared_from_this()); }

  std::string name() const override { return std::string("node of ") + name_; }
  void release_variables() override { saved_.clear(), closure_ = nullptr; }

 private:
  Tensors apply(Tensors &&gradients) override {
    TORCH_CHECK(!at::GradMode::is_enabled(), name_, " does not support double backward");
    TORCH_CHECK(closure_, torch::autograd::ERR_BACKWARD_TWICE);
    RECORD_FUNCTION(name_, c10::ArrayRef<const c10::IValue>{});
    at::Tensor dy = gradients[0].defined() ? std::move(gradients[0]) : input_metadata(0).zeros_like();
    dy = dy.contiguous(format_);
    // A view keeps its base, which would count as a second owner of the storage.
    if (dy.is_view()) dy = dy.tensor_data();
    return closure_(*this, dy);
  }

  const char *name_ = nullptr;
  at::MemoryFormat format_ = at::MemoryFormat::Contiguous;
  Closure closure_;
  std::vector<torch::autograd::SavedVariable> saved_;
};

}  // namespace mp
