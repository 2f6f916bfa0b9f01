"""One small model of each family. A family is a source file of a library that defines classifiers."""

import functools
import importlib
import importlib.util
import pkgutil
import sys
from collections.abc import Callable
from typing import Any, NamedTuple
from unittest import mock

import timm
import torchvision
from reduction import build_narrow
from torch import nn

CLASSES = 4


class Family(NamedTuple):
    model: str
    size: int  # of its images, in pixels
    build: Callable[[], nn.Module]


_WIDTHS, _HEADS, _ONE_EACH = (16, 32, 48, 64), (1, 2, 2, 4), (1, 1, 1, 1)
_VIT = {"embed_dim": 48, "depth": 2, "num_heads": 2}
_SWIN = {"embed_dim": 16, "depths": (2, 1), "num_heads": (1, 2), "window_size": 4}

_TIMM_UNCHANGED = """
    caformer_s18 convmixer_768_32 cpubone_nano cs3darknet_focus_s csatv2 cspnext_tiny dla46x_c eca_botnext26ts_256
    edgenext_xx_small efficientformerv2_s0 efficientvit_b0 efficientvit_m0 emo_1m ese_vovnet19b_slim_dw fasternet_t0
    fastvit_t8 focalnet_tiny_srf ghostnetv2_100 gmlp_ti16_224 hardcorenas_a hgnetv2_b0 hrnet_w18_small iformer_t
    inception_next_atto lcnetv2_small legacy_seresnet18 legacy_xception levit_128s lowformer_b0
    mobilenetv3_small_050 mobilevit_xxs mvitv2_tiny nest_tiny nextvit_small pit_ti_224 pnasnet5large pvt_v2_b0
    regnety_002 repghostnet_050 repvit_m0_9 shvit_s1 starnet_s050 swiftformer_xs test_byobnet test_convnext
    test_efficientnet test_mambaout test_maxvit test_nfnet test_resnet test_vit test_vit_relpos tiny_vit_5m_224
    tinynext_t visformer_tiny vitamin_small_224 volo_d1_224 xception41 xcit_nano_12_p16_224
"""

# Arguments of timm.create_model, the image size if it is not 64, and whether to use build_narrow.
_TIMM: dict[str, dict[str, Any]] = {name: {} for name in _TIMM_UNCHANGED.split()} | {
    "beit_base_patch16_224": _VIT,
    "cait_xxs24_224": _VIT,
    "coat_lite_tiny": {"embed_dims": _WIDTHS, "serial_depths": _ONE_EACH},
    "convit_tiny": {"depth": 2, "local_up_to_layer": 1},
    "crossvit_tiny_240": {"size": 96, "img_scale": (1.0, 2 / 3), "depth": [[1, 1, 0]]},
    "davit_tiny": {"embed_dims": _WIDTHS, "num_heads": _HEADS},
    "deepseek_vit_412m": _VIT | {"size": 84},
    "deit_tiny_distilled_patch16_224": _VIT,
    "densenet121": {"growth_rate": 8, "block_config": (2, 2)},
    "dpn48b": {"k_sec": (2, 1, 1, 1)},
    "efficientformer_l1": {"size": 224, "embed_dims": _WIDTHS},
    "efficientvim_m1": {"size": 128, "embed_dim": (32, 48, 64), "state_dim": (4, 2, 2)},
    "eva02_tiny_patch14_224": _VIT | {"size": 56},
    "gcvit_xxtiny": {"size": 128, "embed_dim": 16},
    "gemma4_vit_167m": {"size": 96, "depth": 1, "embed_dim": 48, "num_heads": 2, "intermediate_size": 64},
    "hiera_tiny_224": {"embed_dim": 16},
    "hieradet_small": {"embed_dim": 16},
    "inception_resnet_v2": {"size": 107, "narrow": True},
    "inception_v3": {"size": 107, "narrow": True},
    "inception_v4": {"size": 107, "narrow": True},
    "mobilenetv5_base": {"channel_multiplier": 0.125},
    "naflexvit_base_patch16_map": _VIT,
    "nasnetalarge": {"stem_size": 16, "num_features": 384},
    "qwen3_vit_88m": _VIT,
    "rdnet_tiny": {
        "growth_rates": [16] * 3,
        "num_blocks_list": [1, 2, 1],
        "is_downsample_block": [None, True, True],
        "block_type": ["Block", "Block", "BlockESE"],
    },
    "res2net50_26w_4s": {"channels": _WIDTHS, "layers": (2, 1, 1, 1)},
    "resnest14d": {"channels": _WIDTHS},
    "resnetv2_50x1_bit": {"channels": (32, 128), "bottle_ratio": 1.0},
    "rexnet_100": {"depth_mult": 0.2},
    "selecsls42b": {"size": 128, "narrow": True},
    "sequencer2d_s": {"size": 28},
    "skresnet18": {"channels": _WIDTHS},
    "swin_tiny_patch4_window7_224": _SWIN,
    "swinv2_tiny_window8_256": _SWIN,
    "swinv2_cr_tiny_224": _SWIN,
    "tnt_s_patch16_224": {"embed_dim": 48, "depth": 1},
    "tresnet_m": {"width_factor": 0.25},
    "twins_svt_small": {"embed_dims": _WIDTHS, "num_heads": _HEADS},
    "vgg11_bn": {"size": 32, "mlp_ratio": 1 / 32},
    "vit_tiny_r_s16_p8_224": _VIT,
    "samvit_base_patch16_224": _VIT | {"global_attn_indexes": [1], "window_size": 3},
}


def _build_timm(name: str, size: int, options: dict[str, Any]) -> nn.Module:
    if timm.get_pretrained_cfg(name).fixed_input_size:
        options = options | {"img_size": size}
    return timm.create_model(name, num_classes=CLASSES, **options)


def _list_timm() -> dict[str, Family]:
    families = {}
    for module in timm.list_modules():
        names = timm.list_models(module=module)
        # a family that is new in timm runs without arguments
        name = next((name for name in names if name in _TIMM), names[0])
        options = dict(_TIMM.get(name, {}))
        size, is_narrow = options.pop("size", 64), options.pop("narrow", False)
        build = functools.partial(_build_timm, name, size, options)
        families[module] = Family(name, size, functools.partial(build_narrow, build) if is_narrow else build)
    return families


def _narrow_classifier(net: Any) -> nn.Module:
    """AlexNet and VGG have no argument for the width of their hidden layers."""
    for i, layer in enumerate(net.classifier):
        if isinstance(layer, nn.Linear):
            net.classifier[i] = nn.Linear(*(32 if n == 4096 else n for n in (layer.in_features, layer.out_features)))
    return net


def _list_torchvision() -> dict[str, Family]:
    models = torchvision.models

    def define(name: str, *args: Any, size: int = 64, **options: Any) -> Family:
        return Family(name, size, lambda: getattr(models, name)(*args, num_classes=CLASSES, **options))

    swin, stage = models.swin_transformer, models.convnext.CNBlockConfig
    every = {
        models.get_model_builder(name).__module__.rpartition(".")[2]: define(name)
        for name in reversed(models.list_models(models))
    }
    return every | {
        "alexnet": Family("alexnet", 96, lambda: _narrow_classifier(models.alexnet(num_classes=CLASSES))),
        "convnext": define("ConvNeXt", [stage(16, 32, 1), stage(32, None, 1)], 0.1),
        "densenet": define("DenseNet", 8, (2, 2), 16),
        "googlenet": Family(
            "googlenet",
            64,
            lambda: build_narrow(lambda: models.GoogLeNet(CLASSES, transform_input=True, init_weights=False)),
        ),
        # the auxiliary head needs 299 px
        "inception": define("inception_v3", size=107, init_weights=False, aux_logits=False),
        "maxvit": define("MaxVit", (64, 64), 16, 4, [32], [1], 16, 0.1),
        "mobilenetv3": define("mobilenet_v3_small"),
        "regnet": define("regnet_y_400mf"),
        "resnet": define("resnet18"),
        "swin_transformer": define(
            "SwinTransformer", [4, 4], 16, [2, 1], [1, 2], [4, 4], block=swin.SwinTransformerBlockV2
        ),
        "vgg": Family(
            "VGG",
            32,
            lambda: _narrow_classifier(
                models.VGG(models.vgg.make_layers([16, "M", 32, "M", 512, "M"]), CLASSES, False)
            ),
        ),
        "vision_transformer": define("VisionTransformer", 64, 16, 2, 2, 32, 64),
    }


_ARCHITECTURES = "robustbench.model_zoo.architectures"
# These files define only parts of other architectures. bit_rn and dm_rn return feature maps for comp_model.
_ROBUSTBENCH_PARTS = {"bit_rn", "dm_rn", "output_maps", "utils_architectures"}


def _import_architecture(name: str) -> Any:
    return importlib.import_module(f"{_ARCHITECTURES}.{name}")


def _build_composite(m: Any) -> nn.Module:
    shallow = {"BiT-M-R152x2": functools.partial(m.bit_rn.ResNetV2, _ONE_EACH, 2)}
    wide_resnet = m.dm_rn.WideResNet
    with (
        mock.patch.dict(m.bit_rn.KNOWN_MODELS, shallow),
        mock.patch.object(m.dm_rn, "WideResNet", lambda **options: wide_resnet(**options | {"depth": 10})),
        mock.patch("torch.Tensor.cuda", lambda t: t),
    ):
        return m.get_composite_model("edm", "cifar10")


def _build_mixed(m: Any) -> nn.Module:
    maps, nets = (
        _import_architecture("output_maps"),
        [_import_architecture("dm_wide_resnet").DMWideResNet(CLASSES, 10, 1) for _ in range(2)],
    )
    return m.NonLinMixedClassifier(
        *nets,
        {"std_map": maps.HardMaxMap(), "rob_map": maps.LNClampPowerScaleMap(), "alpha": 0.9, "alpha_diffable": 0.9},
    )


def _build_ode(m: Any) -> nn.Module:
    return nn.Sequential(m.DMWideResNet(64, 10, 1), m.ODEBlock(m.ODEfunc_mlp(0)), m.MLP_OUT_LINEAR())


def _build_sparse(m: Any) -> nn.Module:
    return m.get_sparse_model(
        timm.create_model("convnext_large", num_classes=CLASSES, depths=(1, 0, 0, 0), dims=(192, 32, 32, 32)),
        "imagenet-Linf",
    )


def _list_robustbench() -> dict[str, Family]:
    """Empty if the package is not installed."""
    # skips their __init__.py, which imports the attacks and downloaders
    for name in "robustbench", "robustbench.model_zoo":
        spec = importlib.util.find_spec(name)
        if spec is None:
            return {}
        sys.modules[name] = importlib.util.module_from_spec(spec)
    robust_arch = ((0.5,) * 3, (0.25,) * 3, 16, [1] * 3, [16, 32, 48], [1] * 3, nn.SiLU, 0.25, nn.ReLU, 2, CLASSES)
    narrow = (CLASSES, _WIDTHS, [2, 1, 1])
    builders: dict[str, tuple[str, Callable[[Any], nn.Module]]] = {
        "CARD_resnet": ("WidePreActResNet", lambda m: m.WidePreActResNet(num_classes=CLASSES, widen_factor=1)),
        "MIMIR_swin_transformer": ("SwinTransformer", lambda m: m.SwinTransformer(32, num_classes=CLASSES, **_SWIN)),
        "Meansparse_ra_wrn_70_16": ("NormalizedWideResNet", lambda m: m.NormalizedWideResNet(*robust_arch)),
        "Meansparse_swin_L": ("SwinTransformer", lambda m: m.SwinTransformer(32, num_classes=CLASSES, **_SWIN)),
        "Meansparse_wrn_70_16": ("DMWideResNet", lambda m: m.DMWideResNet(CLASSES, 10, 1, nn.SiLU)),
        "Meansparse_wrn_94_16": (
            "MeanSparse_DMWideResNet",
            lambda m: m.MeanSparse_DMWideResNet(CLASSES, 10, 1, nn.SiLU),
        ),
        "alexnet": ("TimmAlexNet", lambda m: _narrow_classifier(m.TimmAlexNet(CLASSES))),
        "bit_rn_v2": ("ResNetV2", lambda m: m.ResNetV2(_ONE_EACH, 1, CLASSES)),
        "boosting_wide_resnet": ("BoostingWideResNet", lambda m: m.BoostingWideResNet(10, 1)),
        "comp_model": ("CompositeModel", _build_composite),
        "convnext_v2": ("ConvNeXtV2", lambda m: m.ConvNeXtV2(3, CLASSES, _ONE_EACH, _WIDTHS)),
        "convstem_models": ("convnext_t_cvst", lambda m: m.get_convstem_models("convnext_t_cvst")),
        "deit": (
            "tian2022deeper_deit_s",
            lambda m: m.tian2022deeper_deit_s_imagenet_corruptions(num_classes=CLASSES, img_size=64),
        ),
        "dm_wide_resnet": ("DMWideResNet", lambda m: m.DMWideResNet(CLASSES, 10, 1, m.Swish)),
        "mixing_net": ("NonLinMixedClassifier", _build_mixed),
        "paf_wide_resnet": ("PAF_WideResNet", lambda m: m.PAF_WideResNet(m.PSSiLU(), 10, CLASSES, 1)),
        "resnest": (
            "ResNest",
            lambda m: m.ResNest(m.Bottleneck, _ONE_EACH, 4, 1, 8, CLASSES, avg_down=True, avd=True, swish=True),
        ),
        "resnet": ("PreActResNet", lambda m: m.PreActResNet(m.PreActBlock, _ONE_EACH, CLASSES)),
        "resnext": ("CifarResNeXt", lambda m: m.CifarResNeXt(m.ResNeXtBottleneck, 11, 4, 4, CLASSES)),
        "robust_resnet": ("PreActResNet", lambda m: m.PreActResNet(*narrow, pre_process=True)),
        "robust_wide_resnet": ("RobustWideResNet", lambda m: m.RobustWideResNet(*narrow)),
        "robustarch_wide_resnet": ("NormalizedWideResNet", lambda m: m.NormalizedWideResNet(*robust_arch)),
        "sodef_layers": ("ODEBlock", _build_ode),
        "sparsified_model": ("MeanSparse_imagenet", _build_sparse),
        "wide_resnet": ("WideResNet", lambda m: m.WideResNet(10, CLASSES, 1, sub_block1=True)),
        "xcit": (
            "debenedetti2022light_xcit_s12",
            lambda m: m.debenedetti2022light_xcit_s12_cifar10_linf(num_classes=CLASSES),
        ),
    }
    sizes = {"alexnet": 96, "convnext_v2": 64, "convstem_models": 64, "deit": 64, "sparsified_model": 64}

    def define(name: str) -> Family:
        model, build = builders[name]
        return Family(model, sizes.get(name, 32), lambda: build(_import_architecture(name)))

    files = pkgutil.iter_modules(importlib.import_module(_ARCHITECTURES).__path__)
    return {file.name: define(file.name) for file in files if file.name not in _ROBUSTBENCH_PARTS}


def list_families() -> dict[str, Family]:
    """The families by LIBRARY/FILE."""
    libraries = {"timm": _list_timm(), "torchvision": _list_torchvision(), "robustbench": _list_robustbench()}
    return {
        f"{library}/{name}": families[name]
        for library, families in libraries.items()
        for name in sorted(families, key=str.lower)
    }
