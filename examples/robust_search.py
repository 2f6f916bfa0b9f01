"""Tunes adversarial training with Optuna, by the robust accuracy on held-out training images."""

import argparse
import pathlib

import mp_trainer
import optuna

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("data")
parser.add_argument("--trials", type=int, default=20, help="number of trials, including those of earlier calls")
parser.add_argument("--epochs", type=int, default=5)
parser.add_argument("--model", default="resnet8")
args = parser.parse_args()


def objective(trial: optuna.Trial) -> float:
    run = mp_trainer.train(
        args.data,
        args.model,
        epochs=args.epochs,
        adversarial="trades",
        adv_eps="8/255",
        adv_beta=trial.suggest_float("adv_beta", 1, 10, log=True),
        adv_steps=trial.suggest_int("adv_steps", 2, 5),
        lr=trial.suggest_float("lr", 0.01, 0.4, log=True),
        name=f"search-{trial.number}",
        quiet=True,
    )
    trial.set_user_attr("run", run["directory"])
    return run["robust"]["top1"]  # the validation images stay unseen, for the final table


pathlib.Path("runs").mkdir(exist_ok=True)
study = optuna.create_study(
    study_name=f"{args.data} {args.model} {args.epochs}",
    storage="sqlite:///runs/search.db",
    direction="maximize",
    load_if_exists=True,
)
# a run that diverges fails only its trial
study.optimize(objective, n_trials=max(0, args.trials - len(study.trials)), catch=[mp_trainer.Error])
print(study.best_value, study.best_params, study.best_trial.user_attrs["run"])
