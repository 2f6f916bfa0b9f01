// The memory layout of a tensor. The query is registered with libtorch's dispatcher, so Go calls it by name.
#include <ATen/ops/tensor.h>
#include <torch/library.h>

#include <vector>

namespace mp::memory_layout {
namespace {

// The strides of t, followed by its storage offset, as int64 on the CPU.
at::Tensor describe_layout(const at::Tensor &t) {
  std::vector<int64_t> values = t.strides().vec();
  values.push_back(t.storage_offset());
  return at::tensor(at::IntArrayRef(values), at::TensorOptions().dtype(at::kLong));
}

}  // namespace
}  // namespace mp::memory_layout

// NOLINTNEXTLINE(bugprone-throwing-static-initialization): libtorch registers operations while the library loads
TORCH_LIBRARY_FRAGMENT(mp, library) { library.def("layout(Tensor t) -> Tensor", &mp::memory_layout::describe_layout); }
