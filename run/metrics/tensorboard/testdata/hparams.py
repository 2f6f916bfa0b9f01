"""Prints what the HParams tab of the real TensorBoard shows of a folder, as JSON: settings and results of each run.

    build/tensorboard-server/bin/python run/metrics/tensorboard/testdata/hparams.py FOLDER
"""

import json
import sys
import time
import urllib.error
import urllib.request

from tensorboard import program

server = program.TensorBoard()
server.configure(argv=[None, "--logdir", sys.argv[1], "--port", "0", "--load_fast", "false"])
address = server.launch()


def ask(path: str, question: dict) -> dict:
    request = urllib.request.Request(address + "data/plugin/hparams/" + path, json.dumps(question).encode(), {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=30) as answer:
        return json.load(answer)


def shown() -> list[dict]:
    experiment = ask("experiment", {"experimentName": ""})
    columns = [{"hparam": h["name"]} for h in experiment.get("hparamInfos", [])] + [{"metric": m["name"]} for m in experiment.get("metricInfos", [])]
    groups = ask("session_groups", {"startIndex": 0, "sliceSize": 100, "allowedStatuses": ["STATUS_RUNNING", "STATUS_SUCCESS", "STATUS_FAILURE", "STATUS_UNKNOWN"], "colParams": columns})
    return [
        {
            "settings": g["hparams"],
            "results": {m["name"]["group"] + "/" + m["name"]["tag"]: m["value"] for m in g.get("metricValues", [])},
            "status": [s.get("status") for s in g["sessions"]],
        }
        for g in groups.get("sessionGroups", [])
    ]


for _ in range(100):  # it reads the files beside
    try:
        found = shown()
    except urllib.error.HTTPError:
        found = []
    if found and found[0]["results"]:
        break
    time.sleep(0.2)
json.dump(found, sys.stdout)
