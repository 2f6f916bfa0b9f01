"""What PyTorch, torchvision and Pillow compute from the original files.

It uses no code of mp, and reads no size or normalisation from it.
"""

import torch
import torch.nn.functional as F
import torchvision
from cases import IMAGENET
from PIL import Image
from torch import nn
from torchvision import transforms
from torchvision.models.resnet import BasicBlock


def input_size(case):
    """The evaluation size by the rule in docs/dataset-reference.md."""
    return (
        case.val_size or case.image_size or case.model_size or (128 if case.shape == "non-square" else int(case.shape))
    )


def resize_size(case):
    return int(input_size(case) / case.crop_pct)


def normalization(case):
    return case.normalization or (IMAGENET if case.channels == 3 else ([0.449], [0.226]))


def load_images(case, paths):
    steps = [
        transforms.Resize(resize_size(case), transforms.InterpolationMode(case.interpolation)),
        transforms.CenterCrop(input_size(case)),
    ]
    transform = transforms.Compose(steps + [transforms.Grayscale()] * (case.channels == 1) + [transforms.ToTensor()])
    return torch.stack([transform(Image.open(path).convert("RGB")) for path in paths])


def is_enlarged(case):
    return case.shape != "non-square" and resize_size(case) > int(case.shape)


def load_originals(case, paths):
    return torch.stack(
        [transforms.ToTensor()(Image.open(path).convert("L" if case.channels == 1 else "RGB")) for path in paths]
    )


def prepend_resize(case, net):
    """Returns net as a function of the original pixels, which it enlarges like Pillow, but without rounding."""
    options = (
        {"mode": "nearest-exact"}
        if case.interpolation == "nearest"
        else {"mode": case.interpolation, "antialias": True}
    )
    crop = transforms.CenterCrop(input_size(case))
    return lambda images: net(crop(F.interpolate(images, resize_size(case), **options).clamp(0, 1)))


class SimpleNet(nn.Module):
    def __init__(self, classes):
        super().__init__()
        layers = [nn.Conv2d(3, 64, 7, 2, 3), nn.ReLU(), nn.MaxPool2d(3, 2, 1)]
        for width, middle, out in (64, 64, 256), (256, 128, 512):
            layers += [
                nn.Conv2d(width, middle, 1),
                nn.ReLU(),
                nn.Conv2d(middle, middle, 3, 1, 1),
                nn.ReLU(),
                nn.Conv2d(middle, out, 1),
                nn.ReLU(),
            ]
            layers.append(nn.MaxPool2d(3, 2, 1))
        self.features, self.fc = nn.Sequential(*layers[:-1]), nn.Linear(512, classes)

    def forward(self, x):
        return self.fc(self.features(x).mean((2, 3)))


def conv_block(inputs, outputs, stride):
    return [nn.Conv2d(inputs, outputs, 3, stride, 1, bias=False), nn.BatchNorm2d(outputs), nn.ReLU()]


class SceneNet(nn.Module):
    def __init__(self, classes):
        super().__init__()

        def down(inputs, outputs):
            pool = nn.AvgPool2d(2, ceil_mode=True, count_include_pad=False)
            return BasicBlock(
                inputs,
                outputs,
                2,
                nn.Sequential(pool, nn.Conv2d(inputs, outputs, 1, bias=False), nn.BatchNorm2d(outputs)),
            )

        self.stem = nn.Sequential(*conv_block(3, 32, 2), *conv_block(32, 64, 2))
        self.layer1, self.layer2 = nn.Sequential(BasicBlock(64, 64)), nn.Sequential(down(64, 128))
        self.layer3, self.layer4 = nn.Sequential(down(128, 256), BasicBlock(256, 256)), nn.Sequential(down(256, 384))
        self.fc = nn.Linear(384, classes)

    def forward(self, x):
        return self.fc(self.layer4(self.layer3(self.layer2(self.layer1(self.stem(x))))).mean((2, 3)))


class Small(nn.Module):
    """The endings that students' and researchers' networks have."""

    def __init__(self, case):
        super().__init__()
        self.ending = case.model
        self.features = nn.Sequential(*conv_block(case.channels, 8, 2), *conv_block(8, 16, 2))
        self.map = (case.model_size or 0) // 4
        self.fc = nn.Linear(16 * self.map**2 if self.ending == "flat" else 16, case.classes)

    def forward(self, x):
        x = self.features(x)
        if self.ending == "flat":
            return self.fc(x.flatten(1))
        if self.ending == "wide":
            return self.fc(F.avg_pool2d(x, self.map).view(-1, 16))
        logits = self.fc(x.mean((2, 3)))
        return F.log_softmax(logits, 1) if self.ending == "log_softmax" else logits


def network(case):
    if case.exported:
        return Small(case)
    return {
        "simplenet": SimpleNet,
        "scenenet": SceneNet,
        "resnet18": lambda k: torchvision.models.resnet18(num_classes=k),
    }[case.model](case.classes)


def classifier(case, weights):
    """The trained network as a function of pixel values from 0 to 1."""
    net = network(case)
    net.load_state_dict(torch.load(weights)["state_dict"])
    return nn.Sequential(transforms.Normalize(*normalization(case)), net).eval()


def fgsm(net, images, labels, eps):
    """Returns the adversarial images and the gradient."""
    images = images.clone().requires_grad_()
    logits, own = net(images), labels[:, None]
    # The cross-entropy is the softplus of this, so it has the same gradient sign; but it saturates in float32 on
    # confident networks.
    log_odds = logits.scatter(1, own, -torch.inf).logsumexp(1) - logits.gather(1, own)[:, 0]
    (gradient,) = torch.autograd.grad(log_odds.sum(), images)
    return (images.detach() + eps * gradient.sign()).clamp(0, 1), gradient
