"""Writes golden.json: logits and labels with their metrics from scikit-learn. Run it in this folder."""

import json
import warnings
from typing import Any

import numpy as np
from numpy.typing import NDArray
from scipy.special import softmax
from sklearn import calibration, metrics


def describe(logits: NDArray[Any], labels: NDArray[Any]) -> dict[str, Any]:
    classes = range(logits.shape[1])
    # Rounding gives equal probabilities to logits that differ only in their order.
    probabilities = softmax(logits, axis=1).round(15)
    predicted, confidence = logits.argmax(1), probabilities.max(1)
    precision, recall, f1, support = metrics.precision_recall_fscore_support(labels, predicted, labels=classes)
    aucs = [
        metrics.roc_auc_score(labels == c, probabilities[:, c]) if 0 < support[c] < len(labels) else None
        for c in classes
    ]
    defined = [auc for auc in aucs if auc is not None]
    accuracy, mean_confidence = calibration.calibration_curve(
        predicted == labels, confidence, n_bins=15, pos_label=True
    )
    sizes = np.bincount(np.searchsorted(np.linspace(0, 1, 16)[1:-1], confidence))
    return {
        "logits": logits.ravel().tolist(),
        "labels": labels.tolist(),
        "balanced_accuracy": 100 * metrics.balanced_accuracy_score(labels, predicted),
        "macro_f1": 100 * metrics.f1_score(labels, predicted, average="macro"),
        "auc": np.mean(defined) if defined else None,
        "calibration_error": 100 * np.average(abs(accuracy - mean_confidence), weights=sizes[sizes > 0]),
        "per_class": [
            {
                "precision": 100 * precision[c],
                "recall": 100 * recall[c],
                "f1": 100 * f1[c],
                "support": int(support[c]),
                "auc": aucs[c],
            }
            for c in classes
        ],
    }


def main() -> None:
    warnings.simplefilter("ignore")  # about the absent classes
    random = np.random.default_rng(0)

    def draw(frequencies: list[float], scale: float = 1) -> tuple[NDArray[Any], NDArray[Any]]:
        labels = random.choice(len(frequencies), 60, p=frequencies)
        logits = random.normal(size=(60, len(frequencies))) + np.eye(len(frequencies))[labels]
        return scale * (32 * logits).round() / 32, labels  # exact in float32

    cases = {
        "imbalanced": draw([0.6, 0.2, 0.1, 0.1]),
        "two classes": draw([0.8, 0.2]),
        "saturated in float32": draw([0.5, 0.5], scale=7),
        "one label": draw([0, 1, 0]),
    }
    logits, labels = draw([0.4, 0, 0.3, 0, 0.3])
    cases["absent classes"] = logits - [0, 0, 0, 9, 9], labels
    logits, labels = draw([0.3, 0.3, 0.4])
    cases["ties"] = logits.round().clip(0, 1), labels
    cases["constant"] = 0 * logits, labels
    lines = [f"{json.dumps(name)}: {json.dumps(describe(*case))}" for name, case in cases.items()]
    with open("golden.json", "w") as file:
        file.write("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    main()
