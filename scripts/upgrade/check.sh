#!/usr/bin/env bash
# Upgrades a cluster from an earlier version while it trains: `make upgrade-check`. Each job must end with the weights of a run that was left alone.
#
#   scripts/upgrade/check.sh EARLIER      the earlier version's mp
set -euo pipefail
cd "$(dirname "$0")/../.."

old=$(realpath "$1") new=$PWD/mp
dir=$(mktemp -d)
running=() # processes of this script
stop() {
	for pid in "${running[@]}"; do kill "$pid" 2>/dev/null || :; done
	wait
	if [ "${held:-}" ]; then rm -rf "$dir"; else echo "logs are in $dir" >&2; fi
}
trap stop EXIT
cd "$dir"

until_() { # until_ WHAT SECONDS COMMAND...: it is so within that time
	local what=$1 end=$((SECONDS + $2))
	shift 2
	until "$@" 2>/dev/null; do
		if [ $SECONDS -gt $end ]; then
			echo "FAILED  $what" >&2
			tail -n 15 ./*.log >&2
			exit 1
		fi
		sleep 0.3
	done
	echo "passed  $what, ${SECONDS} s"
}

# The ports of a scenario, all free.
ports() { python3 -c '
import socket, sys
all = [socket.create_server(("127.0.0.1", 0)) for _ in range(int(sys.argv[1]))]
print(*(s.getsockname()[1] for s in all))' "$1"; }

# coordinator ID PROGRAM: its address is in $at, that of its monitor in $monitor.
coordinator() {
	"$2" coordinator --id "$1" --listen "127.0.0.1:${at[$1]}" --monitor "127.0.0.1:${monitor[$1]}" --peers "$peers" --data-dir "data-$1" --runs "runs-$1" --http none >>"$1.log" 2>&1 &
	pids[$1]=$!
	running+=($!)
}
ready() { curl -sf "http://127.0.0.1:${monitor[$1]}/readyz" >/dev/null; }
restart() { # restart ID: with the new version
	kill "${pids[$1]}"
	wait "${pids[$1]}" || :
	coordinator "$1" "$new"
	until_ "coordinator $1 is back" 120 ready "$1"
}

# worker NAME: what systemd does with one. ./installed is the version that it starts, and NAME.pid the process.
worker() {
	(
		trap 'kill "$(cat "$1.pid")" 2>/dev/null; exit' TERM
		while :; do
			"$(readlink installed)" worker --cpu --name "$1" --slot "${1#w}" --coordinator "$MP_COORDINATOR" --data photos >>"$1.log" 2>&1 &
			echo $! >"$1.pid"
			code=0
			wait $! || code=$?
			echo "$1 exited with $code" >>"$1.log"
			case $code in 0 | 64) exit ;; esac
			sleep 1
		done
	) &
	running+=($!)
}
says() { grep -q "$2" "$1.log"; }
has() { # has EXPRESSION: of the job, as `mp jobs show --json` prints it
	"$new" jobs show 1 --json | python3 -c 'import json, sys; j = json.load(sys.stdin)["job"]; sys.exit(not eval(sys.argv[1]))' "$1"
}
sum() { "$new" jobs show 1 --json | python3 -c 'import json, sys; print(json.load(sys.stdin)["job"]["outcome"]["sha256"])'; }

# start ID...: a cluster of the earlier version with two workers, which trains.
start() {
	local id numbers
	declare -gA at=() monitor=() pids=()
	read -ra numbers <<<"$(ports $((2 * $#)))"
	peers= MP_COORDINATOR=
	for id; do
		at[$id]=${numbers[0]} monitor[$id]=${numbers[1]} numbers=("${numbers[@]:2}")
		peers=$peers,$id=127.0.0.1:${at[$id]} MP_COORDINATOR=$MP_COORDINATOR,127.0.0.1:${at[$id]}
	done
	peers=${peers#,}
	export MP_COORDINATOR=${MP_COORDINATOR#,}
	rm -rf data-* runs-* ./*.log
	ln -sfn "$old" installed
	for id; do coordinator "$id" "$old"; done
	worker w1
	worker w2
	until_ "the job is accepted" 120 "$old" submit photos "${job[@]}" --key this --quiet
	until_ "the job is training" 300 has 'j["update"] > 5 and j["state"] == "running"'
}
finish() {
	has 'j["state"] == "running"' || { echo "FAILED  the job finished before the upgrade: increase EPOCHS" >&2; exit 1; }
	until_ "the job finishes" 1800 has 'j["state"] == "done"'
	if [ "$(sum)" != "$want" ]; then echo "FAILED  the weights differ from those of an uninterrupted run" >&2; exit 1; fi
	if "$new" jobs show 1 --ledger | grep -E "NOT (PROVEN|VERIFIED)"; then exit 1; fi
	for pid in "${running[@]}"; do kill "$pid" 2>/dev/null || :; done
	wait
	running=()
}

"$old" data synth photos --classes 4 --train-images 200 --val-images 20 --quiet
job=(--model simplenet --image-size 32 --batch-size 8 --shards 4 --threads 1 --pictures=false --precision fp32)
alone() { "$new" train photos "${job[@]}" --workers 2 --runs "$1" --http none --quiet --json | python3 -c 'import json, sys; print(json.load(sys.stdin)["sha256"])'; }

# The job takes two workers a minute and a half: coordinators are restarted meanwhile.
if [ ! "${EPOCHS:-}" ]; then
	job+=(--epochs 1)
	alone short >/dev/null
	EPOCHS=$(python3 - short/*/metrics.jsonl <<-'PY'
		import datetime, json, sys
		steps = [e for e in map(json.loads, open(sys.argv[1])) if e["kind"] == "step"]
		time = lambda e: datetime.datetime.fromisoformat(e["time"][:19]).timestamp() + float("0" + e["time"][19:-1])
		epoch = 25 * (time(steps[-1]) - time(steps[0])) / (steps[-1]["step"]["update"] - steps[0]["step"]["update"])
		print(min(max(4, round(90 / epoch)), 5000))
	PY
	)
fi
job+=(--epochs "$EPOCHS")
want=$(alone alone)

echo "rolling upgrade of three coordinators, then the workers"
start a b c
ln -sfn "$new" installed
restart c
restart b
restart a
until_ "the workers save a checkpoint and exit" 120 says w1 "exited with 85"
until_ "the job resumes on the new version" 120 has 'j["state"] == "running" and j["workers"] > 0'
finish

echo "workers first, then the only coordinator"
start a
ln -sfn "$new" installed
kill "$(cat w1.pid)" "$(cat w2.pid)"
until_ "workers of the new version wait" 120 says w1 "waiting for the cluster's upgrade"
restart a
until_ "the workers resume the job" 120 has 'j["state"] == "running" and j["workers"] > 0'
finish
held=1
echo "all checks passed: weights $want"
