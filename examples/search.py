"""Searches for a learning rate and a layer-wise decay with Optuna: python search.py DATA [TRIALS]."""

import sys

import mp_trainer
import optuna


def objective(trial: optuna.Trial) -> float:
    lr, decay = trial.suggest_float("lr", 1e-5, 3e-3, log=True), trial.suggest_float("layer_decay", 0.6, 1)
    run = mp_trainer.train(
        sys.argv[1],
        "timm/resnet18.a1_in1k",
        lr=lr,
        layer_decay=decay,
        image_size=64,
        epochs=3,
        name=f"trial{trial.number}",
        quiet=True,
    )
    trial.set_user_attr("run", run["directory"])
    return mp_trainer.evaluate(run, quiet=True)["loss"]  # less noisy than top-1 on few images


study = optuna.create_study(direction="minimize", sampler=optuna.samplers.TPESampler(seed=0))
study.optimize(objective, n_trials=int(sys.argv[2]) if len(sys.argv) > 2 else 10)
print(study.best_params, study.best_trial.user_attrs["run"])
