"""Saves tiny random models with timm and transformers, fine-tunes and exports them with mp, and loads the results
again. Needs mp on PATH.

    python roundtrip.py [--no-training] SEED...

A seed, or a range such as 0-99, determines the architecture, configuration and file format. Every stage must give the
probabilities of `mp predict`. A name from BACKBONES or RESIZED in place of a seed selects that model, and "named" all
of them.
"""

import argparse
import contextlib
import io
import json
import os
import pathlib
import random
import socket
import subprocess
import sys
import tempfile
import traceback
import warnings
from unittest import mock

import mp_trainer
import numpy as np
import onnx
import onnxruntime
import timm
import torch
import transformers as T
from mp_trainer import tool
from mp_trainer.transform import Transform
from PIL import Image

SIZE = 32
TIMM = {
    "test_resnet": {},
    "test_vit": {"img_size": SIZE, "patch_size": 8, "depth": 1},
    "test_convnext": {},
    "test_efficientnet": {},
    "test_vit2": {"img_size": SIZE, "patch_size": 8, "depth": 1},
    "test_efficientnet_gn": {"pad_type": "same"},
    "deit_tiny_distilled_patch16_224": {"img_size": SIZE, "patch_size": 8, "depth": 1, "embed_dim": 24},  # two heads
    "resnet18": {},  # mp embeds its graph
}
VIT = {"hidden_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2, "image_size": SIZE, "patch_size": 8}
TRANSFORMERS = {
    "vit": VIT | {"intermediate_size": 16},
    "resnet": {"embedding_size": 8, "hidden_sizes": [8, 16], "depths": [1, 1]},
    "convnext": {"hidden_sizes": [8, 16], "depths": [1, 1], "num_stages": 2},
    "deit": VIT | {"intermediate_size": 16, "architectures": ["DeiTForImageClassification"]},
    "dinov2": VIT,
    "regnet": {"embedding_size": 8, "hidden_sizes": [8, 16], "depths": [1, 1], "groups_width": 4},
    "mobilenet_v1": {"depth_multiplier": 0.05},  # its padding depends on the image size
}
TOWER = VIT | {"intermediate_size": 16}
# Models for which transformers has no classifier, with their processors.
BACKBONES = {
    "dinov3_vit": (TOWER, "DINOv3ViT"),
    "dinov3_convnext": ({"hidden_sizes": [8, 16], "depths": [1, 1]}, "DINOv3ViT"),
    "vit_mae": (TOWER | {"decoder_hidden_size": 16, "decoder_num_hidden_layers": 1}, "ViT"),
    "clip_vision_model": (TOWER, "CLIP"),
    "siglip_vision_model": (TOWER, "Siglip"),
}
# Models of timm that take one image size.
RESIZED = {
    "test_vit": TIMM["test_vit"],
    "swin_tiny_patch4_window7_224": {
        "img_size": SIZE,
        "embed_dim": 8,
        "depths": [2],
        "num_heads": [2],
        "window_size": 4,
    },
}
OTHER_SIZE = 48
SQUARE = {"height": SIZE, "width": SIZE}
PROCESSORS = {
    "ViT": {"size": SIZE},
    "ConvNext": {"size": {"shortest_edge": SIZE}, "crop_pct": 0.8},
    "Bit": {"size": {"shortest_edge": 39}, "crop_size": SIZE},
    "CLIP": {"size": SIZE, "crop_size": SQUARE},
    "DeiT": {"size": 40, "crop_size": SIZE},
    "Beit": {"size": SQUARE},
    "Siglip": {"size": SQUARE},
    "MobileNetV2": {"size": 37, "crop_size": SIZE},
    "PoolFormer": {"size": SIZE, "crop_size": SIZE},
    "Levit": {"size": SIZE, "crop_size": SIZE},
    "EfficientNet": {"size": SQUARE, "rescale_factor": 1 / 127.5, "rescale_offset": True},
    "Pvt": {"size": SQUARE},
    "Segformer": {"size": SIZE},
}

# mp starts a Python for every conversion. This stand-in hands the work to this process, which has imported the
# libraries already.
FORWARDER = """#!{python} -IS
import json, socket, sys
if sys.argv[1] == "--version":
    sys.exit(print("Python", sys.version))
with socket.socket(socket.AF_UNIX) as s:
    s.connect({address!r})
    s.sendall(json.dumps(sys.argv[2:]).encode() + b"\\n")
    code, text = json.loads(s.makefile().readline())
print(text)
sys.exit(code)
"""


def mp(*args, status=0):
    """Runs a command, and the Python modules that it calls. Returns its JSON result and its messages."""
    with tempfile.TemporaryFile("w+") as out, tempfile.TemporaryFile("w+") as err:
        process = subprocess.Popen(["mp", *map(str, args), "--json"], stdout=out, stderr=err)
        while process.poll() is None:
            with contextlib.suppress(TimeoutError), server.accept()[0] as connection:
                sys.argv, text = json.loads(connection.makefile().readline()), io.StringIO()
                with contextlib.redirect_stderr(text), torch.enable_grad():
                    code = tool.main()
                connection.sendall(json.dumps([code, text.getvalue()]).encode() + b"\n")
        out.seek(0), err.seek(0)
        assert process.returncode == status, f"mp {' '.join(map(str, args))}: {err.read()}"
        return None if status else json.load(out), err.read()


def randomize(net):
    """Makes the outputs depend strongly on the image and on every tensor."""
    for name, t in net.state_dict().items():
        if name.endswith("running_var") or name.endswith("weight") and t.dim() == 1:
            t.uniform_(0.7, 1.3)
        elif t.is_floating_point():
            t.normal_(0, t[0].numel() ** -0.5 if name.endswith("weight") else 0.2)
    return net


def calibrate(net, channels):
    """Fits the batch norms of a deep network to its activations, in which the image would otherwise fade."""
    for m in net.modules():
        if isinstance(m, torch.nn.BatchNorm2d):
            m.momentum = 1.0
    net.train()(torch.randn(32, channels, 1, 1) + torch.randn(32, channels, SIZE, SIZE))


def save_timm(pick, family, classes, channels):
    name = list(TIMM)[family % len(TIMM)]
    options = TIMM[name] | pick([{}, {}, {} if "distilled" in name else {"global_pool": "max"}])
    net = randomize(timm.create_model(name, num_classes=classes, in_chans=channels, **options))
    if name == "test_efficientnet":
        calibrate(net, channels)
    data = {
        "input_size": (channels, SIZE, SIZE),
        "crop_pct": pick([1.0, 0.9, 0.81]),
        "crop_mode": pick(["center", "squash"]),
    }
    data |= {
        "interpolation": pick(["bilinear", "bicubic"]),
        "mean": [0.4, 0.5, 0.3][:channels],
        "std": [0.2, 0.3, 0.25][:channels],
    }
    names = [f"old {i}" for i in range(classes)]
    labels = pick(
        [
            {},
            {"label_names": names},
            {"label_names": dict(enumerate(names)), "label_descriptions": dict.fromkeys(names, "text")},
        ]
    )
    timm.models._hub.save_for_hf(
        net, "source", model_config=labels, data_config=data, safe_serialization=pick([True, False])
    )
    if wrapped := classes > 0 and pick([False, True]):
        config = json.loads(pathlib.Path("source/config.json").read_text())
        del config["model_args"]["num_classes"]  # transformers would pass it twice
        pathlib.Path("source/config.json").write_text(json.dumps(config | {"label_names": names}))
        os.rename("source", "unwrapped")
        T.AutoModelForImageClassification.from_pretrained("unwrapped").save_pretrained(
            "source", max_shard_size=pick(["1GB", "300KB"])
        )
    return f"{name} {options} {data}, wrapped: {wrapped}", [SIZE] if "img_size" in options else [SIZE, 41, 48]


def save_transformers(pick, family, classes, channels):
    name = list(TRANSFORMERS)[family % len(TRANSFORMERS)]
    options = TRANSFORMERS[name] | {"num_channels": channels, "hidden_act": pick(["gelu", "relu"])}
    options |= pick([{}, {"problem_type": "multi_label_classification"}]) if classes else {}
    options |= pick([{"num_labels": classes or 2}, {"id2label": {i: f"old {i}" for i in range(classes or 2)}}])
    net = (T.AutoModelForImageClassification if classes else T.AutoModel).from_config(
        T.AutoConfig.for_model(name, **options)
    )
    dtype, shard_size = pick([torch.float32, torch.float16, torch.bfloat16]), pick(["1GB", "4KB"])
    randomize(net)
    if name == "mobilenet_v1":
        calibrate(net, channels)
    net.to(dtype).save_pretrained("source", max_shard_size=shard_size)
    kind = pick(list(PROCESSORS)) if channels == 3 else "ViT"
    steps = PROCESSORS[kind] | pick([{}, {"resample": 2}, {"resample": 3}])
    if channels == 1:
        steps |= {"image_mean": [0.4], "image_std": [0.3]}
    elif kind != "EfficientNet":
        steps |= pick(
            [
                {},
                {},
                {"do_normalize": False},
                {"do_rescale": False, "image_mean": [120.0, 110.0, 100.0], "image_std": [60.0, 50.0, 70.0]},
            ]
        )
    # Processors of earlier versions left out keys and wrote sizes as numbers.
    if pick([True, False]):
        getattr(T, f"{kind}ImageProcessor")(**steps).save_pretrained("source")
    else:
        pathlib.Path("source/preprocessor_config.json").write_text(
            json.dumps(steps | {"image_processor_type": f"{kind}ImageProcessor"})
        )
    return f"{name} {options} {dtype}, shards of {shard_size}, {kind} {steps}", [
        SIZE,
        48,
    ] if "patch_size" in options else [SIZE, 41, 48]


def run_library(folder, images, headless=False):
    """A folder's probabilities, or the features before its head, and its class names."""
    config = json.loads(pathlib.Path(folder, "config.json").read_text())
    if "model_type" not in config:
        net = timm.create_model(f"local-dir:{folder}", pretrained=True).eval()
        transform = timm.data.create_transform(**timm.data.resolve_data_config({}, model=net))
        out, names = net(torch.stack([transform(m) for m in images])), net.pretrained_cfg.get("label_names")
    else:
        net = T.AutoModelForImageClassification.from_pretrained(
            folder, **({"dtype": torch.float32} if folder == "source" else {})
        ).eval()
        features = []
        if headless:
            net.classifier.register_forward_pre_hook(lambda _, given: features.append(given[0].flatten(1)))
        out = net(**T.AutoImageProcessor.from_pretrained(folder, backend="pil")(images, return_tensors="pt")).logits
        out, names = features[0] if headless and folder == "source" else out, list(net.config.id2label.values())
    independent = out.shape[1] == 1 or config.get("problem_type") == "multi_label_classification"
    return out if headless else out.sigmoid() if independent else out.softmax(1), names


def predict(model, headless, *flags):
    """The outputs of mp predict, in class order."""
    flag = "--model" if model == "source" else "--checkpoint"
    result, messages = mp(
        "predict", *files, flag, model, *flags, "--threads", 1, *(["--embeddings", "features.npy"] if headless else [])
    )
    assert "warning" not in messages, messages
    if headless:
        return torch.from_numpy(np.load("features.npy"))
    return torch.tensor(
        [
            [p for _, p in sorted(zip(image["labels"], image["probabilities"], strict=True))]
            for image in result["images"]
        ]
    )


def compare(what, got, want):
    spread = float((want - want.mean(0)).abs().max())
    assert spread > 1e-5, f"{what}: the outputs do not depend on the image, so the case tests nothing"
    torch.testing.assert_close(
        got,
        want,
        rtol=0,
        atol=min(1e-4 * max(1, float(want.abs().max())), spread / 10),
        msg=lambda text: f"{what}: {text}",
    )


def export(model, out, *flags):
    result, _ = mp("export", model, out, *flags)
    assert result["check"]["library"], result
    return result


def check_exports(pick, model, images, formats, headless=False, sigmoid=False):
    want = predict(model, headless)
    stem = "original" if model == "source" else "tuned"

    def check_graph(what, run, metadata, end_to_end):
        spec = json.loads(metadata["preprocessing"])
        transform = Transform(spec | {"side": spec["size"], "scale": spec["resize"]}, 0)
        out = run(torch.stack([transform(m) for m in images]))
        compare(f"{stem} {what}", out if headless or end_to_end else out.sigmoid() if sigmoid else out.softmax(1), want)

    if "folder" in formats:
        result = export(model, stem)
        got, names = run_library(stem, images, headless)
        assert not result["classes"] or names == result["classes"], names
        if not any("one pixel further" in text for text in result.get("warnings", [])):
            assert "warnings" not in result, result["warnings"]
            compare(f"{stem} folder", got, want)
    if "onnx" in formats:
        opset, end_to_end = pick([0, 14, 17, 18, 21]), pick([False, True])
        export(model, f"{stem}.onnx", "--opset", opset, f"--end-to-end={end_to_end}")
        proto, session = onnx.load(f"{stem}.onnx"), onnxruntime.InferenceSession(f"{stem}.onnx")
        onnx.checker.check_model(proto)
        assert not opset or (proto.opset_import[0].version, proto.ir_version) == (
            opset,
            {14: 7, 17: 8, 18: 8, 21: 10}[opset],
        ), proto.ir_version
        metadata = session.get_modelmeta().custom_metadata_map
        check_graph(
            f"opset {opset}",
            lambda x: torch.from_numpy(session.run(None, {"images": x.numpy()})[0]),
            metadata,
            end_to_end,
        )
    if "pt2" in formats:
        end_to_end, metadata = pick([False, True]), {"preprocessing": ""}
        export(model, f"{stem}.pt2", f"--end-to-end={end_to_end}")
        check_graph("pt2", torch.export.load(f"{stem}.pt2", extra_files=metadata).module(), metadata, end_to_end)
    if "safetensors" in formats:
        net = mp_trainer.load(model, quiet=True)
        check_graph("safetensors", net, {"preprocessing": json.dumps(net.transform.spec)}, False)


def check_mismatch_is_detected(run):
    """mp export must notice a library that computes something else."""
    with mock.patch.object(
        torch.nn.Linear, "forward", lambda self, x: torch.nn.functional.linear(x, -self.weight, self.bias)
    ):
        _, messages = mp("export", run, "wrong", status=64)
    assert "differ from those of mp predict" in messages and not os.path.exists("wrong"), messages


class MedianDefense(torch.nn.Module):
    def __init__(self):
        super().__init__()
        self.head = torch.nn.Linear(3, 2)

    def forward(self, images):
        x = (4 * images.unfold(3, 3, 1).median(-1).values).trunc()
        return self.head((x * ((x > -3) & (x < 5) | (x == 6) ^ (x > 6))).mean((2, 3)))


def check_defense_as_onnx():
    """Both of PyTorch's exporters lack some operations that defences use."""
    mp_trainer.export(MedianDefense(), "defence.safetensors", size=16)
    for opset in 0, 13:
        export("defence.safetensors", f"defence{opset}.onnx", "--opset", opset)


def run_case(seed, training):
    pick = random.Random(seed).choice
    torch.manual_seed(seed)
    classes, channels = pick([0, 1, 3, 3, 5]), pick([3, 3, 3, 1])
    description, sizes = (save_transformers if seed % 2 else save_timm)(pick, seed // 2, classes, channels)
    print(f"seed {seed}: {classes} classes, {channels} channels, {description}", flush=True)
    for i, (width, height) in enumerate([(61, 40), (45, 50), (70, 47)]):
        draw(seed + i, width, height, channels).save(files[i])
    images = [Image.open(f) for f in files]
    compare("source", predict("source", classes == 0), run_library("source", images, classes == 0)[0])
    sigmoid = classes == 1 or "multi_label" in description
    check_exports(
        pick,
        "source",
        images,
        ["folder", "safetensors", *([pick(["onnx", "pt2"])] if training and (sigmoid or not classes) else [])],
        classes == 0,
        sigmoid,
    )
    if not training:
        return
    new_classes = pick([2, 4])
    for i in range(4 * new_classes):
        os.makedirs(f"data/class {i % new_classes}", exist_ok=True)
        draw(100 + i, 44, 44, channels).save(f"data/class {i % new_classes}/{i}.png")
    options = (
        f"--epochs 2 --linear-probe={seed % 3 == 0} --lr 0.001 --batch-size 4 --threads 1 "
        "--workers 1 --shards 1 --http none --precision fp32"
    )
    run, _ = mp("train", "data", "--model", "source", "--image-size", pick(sizes), *options.split())
    check_exports(pick, run["directory"], images, ["folder", "onnx", "pt2", "safetensors"])
    check_mismatch_is_detected(run["directory"])
    if seed == 2:  # once a night is enough
        check_defense_as_onnx()


def write_other_size_images() -> list[Image.Image]:
    for i, name in enumerate(files):
        draw(i, OTHER_SIZE, OTHER_SIZE, 3).save(name)
    return [Image.open(f) for f in files]


def fine_tune_at_other_size() -> str:
    for i in range(8):
        os.makedirs(f"data/class {i % 2}", exist_ok=True)
        draw(100 + i, OTHER_SIZE, OTHER_SIZE, 3).save(f"data/class {i % 2}/{i}.png")
    options = (
        "--epochs 1 --linear-probe=false --lr 0.01 --batch-size 4 --threads 1 --workers 1 "
        "--shards 1 --http none --precision fp32 --pictures=false --fail-after 120s"
    )
    return mp("train", "data", "--model", "source", "--image-size", OTHER_SIZE, *options.split())[0]["directory"]


def check_backbone(name: str, training: bool) -> None:
    options, kind = BACKBONES[name]
    is_mae = name == "vit_mae"  # it is published with its decoder
    randomize(
        (T.AutoModelForPreTraining if is_mae else T.AutoModel).from_config(T.AutoConfig.for_model(name, **options))
    ).save_pretrained("source")
    size = SIZE if training else OTHER_SIZE  # the short check saves the second trace
    steps = {
        "image_processor_type": f"{kind}ImageProcessor",
        "size": {"height": size, "width": size},
        "do_center_crop": False,
    }
    pathlib.Path("source/preprocessor_config.json").write_text(json.dumps(steps))
    pixels = T.AutoImageProcessor.from_pretrained("source")(
        write_other_size_images(), do_resize=False, return_tensors="pt"
    )
    out = T.AutoModel.from_pretrained("source", **({"mask_ratio": 0.0} if is_mae else {}))(
        **pixels, interpolate_pos_encoding=True
    )
    compare(
        "features",
        predict("source", True, "--val-size", OTHER_SIZE),
        out.last_hidden_state[:, 0] if is_mae else out.pooler_output,
    )
    if training:
        run = fine_tune_at_other_size()
        os.rename("source", "original")
        assert "loads only the backbone" in export(run, "source")["warnings"][0]
        compare("fine-tuned folder", predict("source", False), predict(run, False))


def check_resized(name: str, training: bool) -> None:
    net = randomize(timm.create_model(name, num_classes=3, **RESIZED[name]))
    data = {"input_size": (3, SIZE, SIZE), "crop_pct": 1.0, "mean": [0.0] * 3, "std": [1.0] * 3}
    timm.models._hub.save_for_hf(net, "source", data_config=data, safe_serialization=True)
    images = write_other_size_images()
    pixels = torch.from_numpy(np.stack(images)).permute(0, 3, 1, 2) / 255
    want = timm.create_model("local-dir:source", pretrained=True, img_size=OTHER_SIZE).eval()(pixels).softmax(1)
    compare("resized", predict("source", False, "--val-size", OTHER_SIZE), want)
    if training:
        check_exports(None, fine_tune_at_other_size(), images, ["folder"])


def list_cases(text: str) -> list[int | str]:
    if text[0].isdigit():
        return list(range(int(text.split("-")[0]), int(text.split("-")[-1]) + 1))
    return [*BACKBONES, *RESIZED] if text == "named" else [text]


def draw(seed, width, height, channels):
    generator = np.random.default_rng(seed)
    layers = [
        np.asarray(Image.fromarray(generator.integers(0, 256, (n, n, 3), dtype=np.uint8)).resize((width, height)))
        for n in (1, 3, 20)
    ]
    return Image.fromarray(np.mean(layers, 0).astype(np.uint8)).convert("L" if channels == 1 else "RGB")


def resize_columns_first(image, size, *args, resize=Image.Image.resize, **options):
    """mp matches Pillow 12. Pillow 13 may resize the rows first, which rounds differently."""
    return resize(resize(image, (size[0], image.height), *args, **options), size, *args, **options)


Image.Image.resize = resize_columns_first
parser = argparse.ArgumentParser()
parser.add_argument("seeds", nargs="+")
parser.add_argument("--no-training", dest="training", action="store_false")
arguments = parser.parse_args()
T.logging.disable_progress_bar()
T.logging.set_verbosity_error()
warnings.simplefilter("ignore")
torch.set_num_threads(1)
files, failed = ["0.png", "1.png", "2.png"], []
# a socket's path must be short
with tempfile.TemporaryDirectory(dir="/tmp") as shared, socket.socket(socket.AF_UNIX) as server, torch.no_grad():
    server.bind(f"{shared}/socket")
    server.listen()
    server.settimeout(0.02)
    forwarder = pathlib.Path(shared, "python")
    forwarder.write_text(FORWARDER.format(python=sys.executable, address=f"{shared}/socket"))
    forwarder.chmod(0o700)
    for seed in [n for text in arguments.seeds for n in list_cases(text)]:
        with tempfile.TemporaryDirectory() as scratch:
            os.chdir(scratch)
            os.environ.update(MP_PYTHON=str(forwarder), XDG_CACHE_HOME=f"{scratch}/cache", MP_RUNS=f"{scratch}/runs")
            try:
                torch.manual_seed(0)
                (check_backbone if seed in BACKBONES else check_resized if seed in RESIZED else run_case)(
                    seed, arguments.training
                )
            except Exception:  # noqa: BLE001 - the other seeds still run
                traceback.print_exc()
                failed.append(seed)
sys.exit(f"failed seeds: {failed}" if failed else 0)
