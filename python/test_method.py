import inspect
import json
import pathlib
import random
import sys
import tempfile
import unittest
import warnings
from collections.abc import Callable
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))
import torch
import torch.nn.functional as F
from mp_trainer import MethodState, Shard, ce, export_method, kl, pgd
from mp_trainer.export import ExportError
from torch import Tensor, nn

torch.set_num_threads(1)
SIZES: dict[str, Any] = {"classes": 4, "channels": 3, "image_size": 8}


def export(
    method: Callable[..., Tensor], hyperparameters: dict[str, Any] | None = None, **sizes: Any
) -> tuple[dict[str, Any], list[str]]:
    with tempfile.TemporaryDirectory() as folder, warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        path = pathlib.Path(folder, "method.json")
        export_method(method, path, hyperparameters, **(sizes or SIZES))
        return json.loads(path.read_text()), [str(w.message) for w in caught if w.category is UserWarning]


def plain(s: Shard) -> Tensor:
    return ce(s.net(s.x), s.y)


class Reverse(torch.autograd.Function):
    @staticmethod
    def forward(_: Any, x: Tensor) -> Tensor:
        return x.clone()

    @staticmethod
    def backward(_: Any, grad: Tensor) -> Tensor:
        return -grad


def network() -> nn.Module:
    torch.manual_seed(0)
    return nn.Sequential(nn.Conv2d(3, 4, 3), nn.BatchNorm2d(4), nn.SiLU(), nn.Flatten(), nn.Linear(144, 4)).double()


class Export(unittest.TestCase):
    def test_annotations_may_name_what_only_a_type_checker_imports(self) -> None:
        def annotated(s: Unimported, beta: float = 2.0) -> Tensor:  # type: ignore[name-defined]  # noqa: F821
            return beta * plain(s)

        self.assertEqual(export(annotated, {"beta": 3.0})[0]["hyperparameters"], {"beta": "3.0"})

    def test_mistakes_are_explained_with_their_line(self) -> None:
        other = nn.Linear(4, 4)
        mistakes: list[tuple[str, Callable[[Shard], Any]]] = [
            ("torch.where", lambda s: plain(s) if s.progress < 0.5 else 2 * plain(s)),
            ("torch.where", lambda s: plain(s) * s.epoch.item()),
            ("s.grad", lambda s: torch.autograd.grad(plain(s).sum(), s.x)),
            ("s.leaf", lambda s: s.x.clone().requires_grad_()),
            ("len fixes", lambda s: plain(s) + torch.zeros(len(s.x))),
            ("mp_trainer.ce", lambda s: F.cross_entropy(s.net(s.x), s.targets, reduction="none")),
            ("multiply by the mask", lambda s: plain(s)[s.y > 1]),
            ("s.normal", lambda s: ce(s.net(s.x + torch.randn_like(s.x)), s.y)),
            ("s.uniform", lambda s: ce(F.dropout(s.net(s.x)), s.y)),
            ("--teacher", lambda s: ce(other(s.net(s.x)), s.y)),
            ("does not support", lambda s: ce(torch.lgamma(s.net(s.x)), s.y)),
            ("mode 'test'", lambda s: ce(s.net(s.x, "test"), s.y)),  # type: ignore[arg-type]
            ("never written", lambda s: plain(s) * s.table("weight", 1.0)[s.y]),
            ("s.features(s.net(x))", lambda s: s.features(s.x)),
            ("only in `mp attack`", lambda s: plain(s) * s.eps),
            ("one number per sample", lambda s: s.log("logits", s.net(s.x))),
            ("does not depend on the leaf", lambda s: ce(s.net(s.grad(plain(s), s.leaf(s.x))), s.y)),
            ("the shard's size or a multiple", lambda s: plain(s) * s.uniform(torch.zeros(3)).sum()),
            ("some shard sizes only", lambda s: plain(s) * int(s.x.shape[0])),
            ("some shard sizes only", lambda s: plain(s) if s.x.shape[0] > 3 else 2 * plain(s)),
            ("some shard sizes only", lambda s: torch.cat(plain(s).chunk(2))),
            ("multiply by the mask", lambda s: plain(s)[torch.where(s.y > 1)]),
            ("s.grad", lambda s: s.leaf(s.x).grad),
            ("s.uniform", lambda s: plain(s) * torch.distributions.Beta(1.0, 1.0).sample()),
            ("not modules", lambda s: s.net.eval()),  # type: ignore[attr-defined]
            ("one loss per sample", lambda s: plain(s).mean()),
            ("integer labels [N]", lambda s: ce(s.net(s.x), s.y[:, None])),
            ("for labels, use ce", lambda s: kl(s.net(s.x), s.y)),
            ("s.x.device", lambda s: plain(s).cuda()),
            ("s.x.device", lambda s: plain(s) + torch.zeros(1, device="cuda")),
            ("did you mean s.table?", lambda s: s.tables["a"]),  # type: ignore[attr-defined]
            ("not lists", lambda s: s.grad(plain(s), [s.x])),  # type: ignore[arg-type]
            ("can only be combined", lambda s: plain(s).clamp(min=1 / s.x.shape[0])),
            ("F.one_hot(labels, s.classes)", lambda s: ce(s.net(s.x), F.one_hot(s.y).float())),
            ("did you mean 8/255?", lambda s: pgd(s, lambda a: ce(s.net(a), s.y), 8)),
            ("did you mean 2/255?", lambda s: pgd(s, lambda a: ce(s.net(a), s.y), step_size=2)),
            ("must be 0 or more", lambda s: pgd(s, lambda a: ce(s.net(a), s.y), -0.1)),
            ("JSONDecodeError", lambda s: json.loads("")),
            ("NameError", lambda s: misspelled(s)),  # type: ignore[name-defined]  # noqa: F821
        ]
        for advice, method in mistakes:
            with self.subTest(advice), self.assertRaises(ExportError) as caught:
                export(method)
            self.assertIn(advice, str(caught.exception))
            self.assertIn(f'test_method.py", line {method.__code__.co_firstlineno},', str(caught.exception))

    def test_invalid_results_are_refused(self) -> None:
        methods: dict[str, Callable[[Shard], Tensor]] = {
            "Python's or NumPy's random numbers, which": lambda s: plain(s) * (1 + (random.random() < 1e-9)),
            "lose the backward": lambda s: ce(Reverse.apply(s.net(s.x)), s.y),
            "s.log_accuracy": lambda s: s.net(torch.cat(s.views(2))).unflatten(0, (2, -1)).sum((0, 2)),
            "does not depend on the weights": lambda s: ce(s.net(s.x).detach(), s.y),
            "differ in the loss": lambda s: plain(s) * (1 + generator.random()),
        }
        generator = random.Random(0)
        for advice, method in methods.items():
            with self.subTest(advice), self.assertRaisesRegex(ExportError, advice) as caught:
                export(method)
            if advice != "lose the backward":  # its line is in Reverse
                self.assertIn(f'test_method.py", line {method.__code__.co_firstlineno},', str(caught.exception))

    def test_a_random_draw_is_reported_at_its_own_line(self) -> None:
        def method(s: Shard) -> Tensor:
            loss = plain(s)
            weight = random.betavariate(1, 1)
            return weight * loss

        with self.assertRaisesRegex(ExportError, f"line {method.__code__.co_firstlineno + 2},"):
            export(method)

    def test_wrong_broadcasting_does_not_ask_for_the_datasets_sizes(self) -> None:
        with self.assertRaisesRegex(ExportError, r"tensor a \(N\)") as caught:
            export(lambda s: ce(s.net(s.y * s.x), s.y), image_size=8)
        self.assertNotIn("classes=", str(caught.exception))

    def test_an_unused_attack_and_frozen_statistics_give_a_warning(self) -> None:
        def method(s: Shard) -> Tensor:
            pgd(s, lambda a: ce(s.net(a, "eval"), s.y), steps=2)
            return ce(s.net(s.x, "eval"), s.y)

        unused, frozen = export(method)[1]
        self.assertRegex(unused, f"line {method.__code__.co_firstlineno + 1},.*never used")
        self.assertRegex(frozen, f"line {method.__code__.co_firstlineno + 2},.*running statistics")

    def test_quantities_of_the_whole_shard_give_a_warning(self) -> None:
        def weighted(s: Shard) -> Tensor:
            loss = plain(s)
            return loss * loss.detach() / loss.detach().mean()

        def attacks_the_mean(s: Shard) -> Tensor:
            s.log("brightness", s.x.mean())
            return ce(s.net(pgd(s, lambda a: F.cross_entropy(s.net(a, "eval"), s.y), steps=1)), s.y)

        (warning,) = export(weighted)[1]
        self.assertIn(f"line {inspect.getsourcelines(weighted)[1] + 2},", warning)
        self.assertEqual(export(attacks_the_mean)[1], [])
        self.assertEqual(
            export(lambda s: ce(s.net(s.normal(s.x.repeat(2, 1, 1, 1)).unflatten(0, (2, -1))[1]), s.y))[1], []
        )

        def stores_normalized(s):
            s.store("v", s.rows("v", s.x) + s.x / s.x.sum())
            return plain(s)

        self.assertEqual(len(export(stores_normalized)[1]), 1)
        self.assertIn("--shards", export(lambda s: ce(s.net(s.x + s.x.roll(1, 0)), s.y))[1][0])

    def test_likely_mistakes_give_a_warning(self) -> None:
        def mistaken(s: Shard) -> Tensor:
            x = s.leaf(s.x)
            logits = s.net(x)
            penalty = s.grad(ce(logits, s.y), x).square().sum((1, 2, 3))
            penalty = penalty + kl(logits, s.teacher(s.x).softmax(1))
            penalty = penalty + ce(logits, s.teacher(s.x).detach())
            return penalty + (logits.sum(1) * 0).sqrt()

        found, first_line = export(mistaken)[1], inspect.getsourcelines(mistaken)[1]
        self.assertEqual(len(found), 4, found)
        for i, advice in enumerate(
            ("differentiable=True", "probabilities are used as logits", "logits are used as probabilities")
        ):
            self.assertRegex(found[i], f"line {first_line + 3 + i},.*{advice}")
        self.assertIn("NaN or infinity in the gradients", found[3])

    def test_idioms_of_pytorch_are_traced(self) -> None:
        """The export fails unless the trace has the function's loss and gradients."""

        def method(s: Shard) -> Tensor:
            n = s.x.shape[0]
            with torch.no_grad():
                adv = s.leaf(pgd(s, lambda a: ce(s.net(a, "eval"), s.y), steps=1))
                with torch.enable_grad():
                    attacked = ce(s.net(adv, "eval"), s.y)
                adv = adv.data + s.grad(attacked, adv).renorm(2, 0, 0.1)
            logits = s.net(torch.cat([s.x, adv]))
            a, b = logits.chunk(2)
            s.log_accuracy(logits.split(n)[1])
            s.log("constant", 1.0)
            print(f"{a.mean():.2f}")
            terms = [
                F.huber_loss(a, 3 * b, reduction="none", delta=0.3),
                F.smooth_l1_loss(a, 3 * b, reduction="none", beta=0.3),
                F.binary_cross_entropy_with_logits(
                    a, b.sigmoid(), b.square().detach(), reduction="none", pos_weight=torch.arange(4.0)
                ),
                torch.distributions.Normal(0.0, 1.0).icdf(a.softmax(1)),
                a.softmax(1).log2() - b.softmax(1).log10(),
                a.renorm(2, 0, 0.5) * a[:, :2].repeat_interleave(2, 1),
            ]
            loss = sum(terms).sum(1) + F.pairwise_distance(a, b)  # type: ignore[union-attr]
            loss[s.y == 0] = 0
            return loss

        def nuclear(s: Shard) -> Tensor:
            logits = s.net(s.x)
            others = (logits @ logits.T).masked_fill(torch.eye(s.x.shape[0], dtype=torch.bool), 0)
            return others.sum(1) + torch.norm(logits, "nuc") / s.x.shape[0] + torch.linalg.svdvals(logits).mean()

        self.assertEqual(export(method)[1], [])
        for classes in (4, 10):  # fewer and more than the shard has samples
            self.assertIn("--shards", export(nuclear, classes=classes, channels=3, image_size=8)[1][0])

    def test_substitutes_and_arithmetic_on_the_shard_size_are_traced(self) -> None:
        """The export fails unless the trace has the function's loss and gradients."""

        def per_sample(s: Shard) -> Tensor:
            z, index = s.net(s.x), s.y[:, None]
            p, first = z.softmax(1), z[:, :1]
            terms = [
                z.cumsum(1),
                p.cumprod(-1),
                p.prod(1, keepdim=True),
                z.median(1, True).values,
                z.kthvalue(2, 1, True)[0],
                z.quantile(0.4, 1, True),
            ]
            terms += [
                z.scatter(1, index, first),
                z.clone().scatter_add_(1, index, first),
                z.take_along_dim(index, 1),
                z.count_nonzero(1)[:, None],
            ]
            terms += [
                p.logit(),
                p.acos(),
                p.asin(),
                p.tan(),
                z.cosh(),
                z.sinh(),
                torch.logaddexp(z, p),
                z.addcmul(z, p, value=2),
                z.addcdiv(z, p),
            ]
            terms += [
                torch.special.entr(p),
                torch.special.ndtr(z),
                torch.special.ndtri(p),
                torch.full_like(z, s.progress),
                torch.diag_embed(z)[:, 1],
            ]
            terms += [
                F.binary_cross_entropy(p, s.targets, reduction="none"),
                F.margin_ranking_loss(z, p, z.sign(), 0.1, reduction="none"),
            ]
            terms += [
                F.triplet_margin_loss(z, p, -z, swap=True, reduction="none")[:, None],
                torch.isin(index, torch.tensor([0, 2])),
            ]
            terms += [s.x.rot90(3, (2, 3))[:, 0, 1, :4], z.mv(torch.arange(4.0).to(z))[:, None]]
            return sum((z * term).sin().sum(1) for term in terms)  # type: ignore[return-value]

        def per_shard(s: Shard) -> Tensor:
            z, n = s.net(s.x), s.x.shape[0]
            loss, pairs = ce(z, s.y), z @ z.softmax(1).T
            terms = [
                loss.median(),
                loss.quantile(0.3),
                loss.dot(loss),
                loss.outer(loss),
                loss.diag(),
                z.dist(2 * z),
                torch.cdist(z, 2 * z),
            ]
            terms += [
                pairs.diagonal(),
                pairs.trace(),
                pairs.tril(-1),
                pairs.triu(1),
                pairs.clone().fill_diagonal_(2),
                loss * torch.arange(1, n + 1),
            ]
            terms += [
                z.new_zeros(4).index_add(0, s.y, loss),
                (1.0 / n) * loss,
                loss / (n - 1),
                loss * n**0.5,
                loss * (n // 2),
            ]
            return loss * sum(term.sin().sum() for term in terms)

        self.assertEqual(export(per_sample)[1], [])
        self.assertIn("--shards", export(per_shard)[1][0])

    def test_state_that_does_not_reach_the_loss_is_declared_before_it_is_written(self) -> None:
        def method(s: Shard) -> Tensor:
            loss = plain(s)
            s.table("unused"), s.rows("unused", loss), s.table("unwritten")
            s.mean_by_class("unused", loss)
            s.store("unused", loss)
            s.store("unread", loss)
            return loss

        state = [
            f"{op} {args[1]}"
            for op, *args in export(method)[0]["values"]
            if op in ("mp.table", "mp.rows", "mp.mean_by_class", "mp.store")
        ]
        self.assertEqual(
            state,
            [
                "mp.table unused",
                "mp.rows unused",
                "mp.mean_by_class unused",
                "mp.store unused",
                "mp.rows unread",
                "mp.store unread",
            ],
        )

    def test_a_python_counter_gives_a_warning(self) -> None:
        calls = 0

        def method(s: Shard) -> Tensor:
            nonlocal calls
            calls += 1
            return plain(s) * (1 + (calls > 1000))

        self.assertIn("changes the Python variable calls", export(method)[1][0])

    def test_hyperparameters_are_parsed_by_their_defaults(self) -> None:
        def method(s: Shard, eps: float = 0.1, steps: int = 1, twice: bool = False) -> Tensor:
            return plain(s) * eps * steps * (1 + twice)

        described, _ = export(method, {"eps": "1/4", "steps": "3", "twice": "true"})
        self.assertEqual(described["hyperparameters"], {"eps": "0.25", "steps": "3", "twice": "True"})
        self.assertEqual([v[2] for v in described["values"] if v[0] == "mul.Scalar"], [0.25, 3, 2])
        for given, advice in (
            ({"beta": "1"}, "are eps, steps, twice"),
            ({"eps": "much"}, "a number"),
            ({"twice": "2"}, "true or false"),
        ):
            with self.assertRaisesRegex(ExportError, advice):
                export(method, given)

    def test_a_method_that_depends_on_a_size_needs_it(self) -> None:
        self.assertNotIn("classes", export(plain, channels=3)[0])
        with self.assertRaisesRegex(ExportError, "classes="):
            export(lambda s: plain(s) / s.classes, channels=3)


class Eager(unittest.TestCase):
    def setUp(self) -> None:
        self.net = network()
        self.x, self.y = torch.rand(6, 3, 8, 8, dtype=torch.float64), torch.arange(6) % 3

    def test_losses_are_those_of_pytorch(self) -> None:
        a, b = torch.randn(2, 6, 4)
        torch.testing.assert_close(ce(a, self.y), F.cross_entropy(a, self.y, reduction="none"))
        torch.testing.assert_close(ce(a, b.softmax(1)), F.cross_entropy(a, b.softmax(1), reduction="none"))
        torch.testing.assert_close(kl(a, b), F.kl_div(a.log_softmax(1), b.softmax(1), reduction="none").sum(1))

    def test_pgd_raises_the_loss_within_each_samples_ball(self) -> None:
        s, eps = Shard(self.net, self.x, self.y), torch.linspace(0.02, 0.1, 6, dtype=torch.float64)
        for norm, order in (("linf", float("inf")), ("l2", 2)):
            adv = pgd(s, lambda a: ce(s.net(a, "eval"), s.y), eps, norm=norm)
            torch.testing.assert_close((adv - s.x).flatten(1).norm(order, 1), eps, rtol=0.02, atol=0)
            self.assertTrue(adv.min() >= 0 and adv.max() <= 1)
            self.assertTrue((ce(s.net(adv, "eval"), s.y) > ce(s.net(s.x, "eval"), s.y)).all())

    def test_only_mode_train_updates_the_running_statistics(self) -> None:
        s = Shard(self.net, self.x, self.y)
        for mode, batches in (("eval", 0), ("batch", 0), ("train", 1)):
            s.net(s.x, mode)  # type: ignore[arg-type]
            self.assertEqual(self.net.state_dict()["1.num_batches_tracked"], batches)

    def test_state_changes_at_commit_and_omits_non_finite_values(self) -> None:
        state = MethodState()
        s = Shard(self.net, self.x, self.y, state=state, ids=torch.arange(6))
        values = torch.tensor([1, 2, 3, 5, float("nan"), 9], dtype=torch.float64)
        s.table("t", -1.0), s.rows("r", -torch.ones(6))
        s.mean_by_class("t", values)
        s.store("r", values)
        self.assertEqual(s.rows("r", -torch.ones(6)).tolist(), [-1] * 6)
        s.commit()
        self.assertEqual(s.rows("r", -torch.ones(6)).tolist(), [1, 2, 3, 5, -1, 9])
        self.assertEqual(s.rows("r", 0.5).tolist(), [1, 2, 3, 5, 0.5, 9])
        self.assertEqual(s.table("t", -1.0).tolist(), [-1] * 4)
        state.end_epoch()
        self.assertEqual(s.table("t", -1.0).tolist(), [3, 2, 6, -1])


if __name__ == "__main__":
    unittest.main()
