"""Makes a module of a plain function of images, so that it can be exported."""

import contextlib
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from torch import Tensor, nn
from torch.nn.modules.module import register_module_forward_pre_hook
from torch.overrides import TorchFunctionMode
from torch.utils._pytree import tree_leaves, tree_map_only

from ._modules import evaluating


def wrap_function(function: Callable[[Tensor], Any]) -> nn.Module:
    """Returns a module that computes function on its own copies of the tensors that it reads, with modules in eval mode.

    As with a lazy module, the first call of each copy of the result finds these tensors.
    """
    # The closure holds these, because the export copies a module's attributes.
    originals: dict[int, Tensor] = {}  # by id
    layers: set[nn.Module] = set()

    class Function(nn.Module):
        def __init__(self) -> None:
            super().__init__()
            self.names: dict[int, str] | None = None  # of the copies, by the id of their original

        def forward(self, images: Tensor) -> Any:
            if self.names is not None:
                with evaluating(layers), _Substitution(self.get_copy):
                    return function(images)

            self.names = {}
            try:
                self.find_inputs(images)
            except BaseException:
                self.names = None  # the export then tries another shape
                raise
            return self.forward(images)

        def get_copy(self, tensor: Tensor) -> Tensor:
            name = (self.names or {}).get(id(tensor))
            return getattr(self, name) if name else tensor

        def find_inputs(self, images: Tensor) -> None:
            images = images.detach().clone()
            computed = {id(images): images}
            stack = contextlib.ExitStack()

            def add_layer(layer: nn.Module, _: Any) -> None:
                layers.add(layer)
                stack.enter_context(evaluating([layer]))

            def add_tensor(tensor: Tensor) -> Tensor:
                assert self.names is not None
                if id(tensor) not in computed and id(tensor) not in self.names:
                    name = f"tensor{len(self.names)}"
                    copy = tensor.detach().cpu().clone()
                    copy = copy.float() if copy.is_floating_point() else copy
                    if isinstance(tensor, nn.Parameter):
                        self.register_parameter(name, nn.Parameter(copy, tensor.requires_grad))
                    else:
                        self.register_buffer(name, copy)
                    originals[id(tensor)] = tensor
                    self.names[id(tensor)] = name
                return self.get_copy(tensor)

            with stack, register_module_forward_pre_hook(add_layer), _Substitution(add_tensor, computed):
                function(images)

    Function.__name__ = getattr(function, "__name__", type(function).__name__).strip("<>")
    return Function().eval()


class _Substitution(TorchFunctionMode):
    """Replaces the tensors among the arguments of every operation. results receives their outputs, by id."""

    def __init__(self, replace: Callable[[Tensor], Tensor], results: dict[int, Tensor] | None = None) -> None:
        super().__init__()
        self._replace = replace
        self._results = results

    def __torch_function__(
        self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None
    ) -> Any:
        args, keywords = tree_map_only(Tensor, self._replace, (args, kwargs or {}))
        output = func(*args, **keywords)
        if self._results is not None:
            self._results |= {id(leaf): leaf for leaf in tree_leaves(output) if isinstance(leaf, Tensor)}
        return output
