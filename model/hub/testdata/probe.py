"""A linear probe in PyTorch, to compare the finetune recipe with: python probe.py NAME SIZE DIR..., where each DIR has
photos/ and test/ with class folders.

It fits logistic regression (C = 1, L-BFGS) to the pooled features of all of photos/, and prints the top-1 on test/.
"""

import pathlib
import sys
import time

import timm
import torch
from PIL import Image

name, size = sys.argv[1], int(sys.argv[2])
if name.startswith("timm/"):
    embed = timm.create_model(f"hf-hub:{name}", pretrained=True, num_classes=0).eval()
    transform = timm.data.create_transform(
        **timm.data.resolve_data_config({"input_size": (3, size, size)}, model=embed)
    )
else:
    import transformers

    net = transformers.AutoModel.from_pretrained(name).eval()
    transform = timm.data.create_transform(input_size=size, crop_pct=0.875, interpolation="bicubic")

    def embed(images):
        return net(images).pooler_output


@torch.no_grad()
def features(folder):
    files = sorted(folder.glob("*/*.jpg"))
    classes = sorted({f.parent for f in files})
    images = torch.stack([transform(Image.open(f).convert("RGB")) for f in files])
    return torch.cat([embed(batch) for batch in images.split(25)]), torch.tensor(
        [classes.index(f.parent) for f in files]
    )


def fit(x, y):
    head = torch.nn.Linear(x.shape[1], int(y.max()) + 1)
    optimizer = torch.optim.LBFGS(head.parameters(), max_iter=200, line_search_fn="strong_wolfe")

    def closure():
        optimizer.zero_grad()
        loss = torch.nn.functional.cross_entropy(head(x), y, reduction="sum") + head.weight.square().sum() / 2
        loss.backward()
        return loss

    optimizer.step(closure)
    return head


torch.manual_seed(0)
startup = time.process_time()
for root in map(pathlib.Path, sys.argv[3:]):
    start = time.process_time()
    head = fit(*features(root / "photos"))
    seconds = time.process_time() - start
    x, y = features(root / "test")
    print(
        f"{root}: top-1 {100 * (head(x).argmax(1) == y).float().mean():.1f} %; "
        f"{seconds:.1f} CPU s to fit, after {startup:.1f} s of start-up",
        flush=True,
    )
