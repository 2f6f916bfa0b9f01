import unittest

import onnxruntime
import torch
from mp_trainer.formats import _to_onnx

aten = torch.ops.aten


class Function(torch.nn.Module):
    def __init__(self, function):
        super().__init__()
        self.function = function

    def forward(self, images):
        return self.function(images)


def pool(x):
    results = [aten.adaptive_avg_pool1d.default(x[:, 0], [3])]
    for size in [1, 1], [3, 5], [9, 2]:
        results += [*aten.adaptive_max_pool2d.default(x, size), aten.adaptive_avg_pool2d.default(x, size)]
    return torch.cat([r.flatten(1).float() for r in results], 1)


class Onnx(unittest.TestCase):
    def test_adaptive_pooling_matches_pytorch(self):
        images = torch.randn(3, 2, 7, 8, generator=torch.Generator().manual_seed(0)).round()  # with equal maxima
        for opset in 0, 14:
            with self.subTest(opset=opset):
                model = _to_onnx(Function(pool).eval(), (images[:2].clone(),), "features", opset)
                (got,) = onnxruntime.InferenceSession(model.SerializeToString()).run(None, {"images": images.numpy()})
                torch.testing.assert_close(torch.from_numpy(got), pool(images))

    def test_batch_norm_matches_pytorch(self):
        images = torch.randn(3, 2, 7, 8, generator=torch.Generator().manual_seed(0))
        net = Function(torch.nn.BatchNorm2d(2, momentum=1))
        net(2 * images + 1)  # sets the running statistics
        model = _to_onnx(net.eval().requires_grad_(False), (images[:2].clone(),), "features", 0)
        (got,) = onnxruntime.InferenceSession(model.SerializeToString()).run(None, {"images": images.numpy()})
        torch.testing.assert_close(torch.from_numpy(got), net(images))

    def test_error_of_old_opset_suggests_a_newer_one(self):
        with self.assertRaisesRegex(ValueError, "(?s)--opset 18 has more operations.*expm1"):
            _to_onnx(Function(aten.expm1.default).eval(), (torch.zeros(2, 1),), "features", 14)


if __name__ == "__main__":
    unittest.main()
