#!/usr/bin/env bash
# Upgrades a cluster from an earlier version while it trains: `make upgrade-check`. It follows docs/upgrading.md, and downgrades again.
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

# worker NAME PROGRAM
worker() {
	"$2" worker --cpu --name "$1" --slot "${1#w}" --coordinator "$MP_COORDINATOR" --data photos >>"$1.log" 2>&1 &
	pids[$1]=$!
	running+=($!)
}
halt() { # halt NAME...: stops them at once, and waits until they have exited
	local name
	for name; do kill "${pids[$name]}"; done
	for name; do wait "${pids[$name]}" || :; done
}
has() { # has PROGRAM EXPRESSION: of the job, as `mp jobs show --json` prints it
	"$1" jobs show 1 --json | python3 -c 'import json, sys; j = json.load(sys.stdin)["job"]; sys.exit(not eval(sys.argv[1]))' "$2"
}
refused() { # refused TEXT COMMAND...: it exits with 64 and that text
	local text=$1 code=0
	shift
	timeout 60 "$@" >refused.log 2>&1 || code=$?
	until_ "$2 is refused: $(tail -n 1 refused.log)" 0 test "$code/$(grep -cF -m 1 "$text" refused.log)" = 64/1
}

declare -A at=() monitor=() pids=()
read -ra numbers <<<"$(ports 6)"
peers= MP_COORDINATOR=
for id in a b c; do
	at[$id]=${numbers[0]} monitor[$id]=${numbers[1]} numbers=("${numbers[@]:2}")
	peers=$peers,$id=127.0.0.1:${at[$id]} MP_COORDINATOR=$MP_COORDINATOR,127.0.0.1:${at[$id]}
done
peers=${peers#,}
MP_TOKEN=$(python3 -c 'import secrets; print(secrets.token_hex(32))')
export MP_COORDINATOR=${MP_COORDINATOR#,} MP_TOKEN MP_TLS=on MP_FAIL_AFTER=${MP_FAIL_AFTER:-3s} XDG_CACHE_HOME=$dir/cache
old_version=$("$old" version --json | python3 -c 'import json, sys; print(json.load(sys.stdin)["version"])')
new_version=$("$new" version --json | python3 -c 'import json, sys; print(json.load(sys.stdin)["version"])')

echo "a cluster of $old_version trains"
"$old" data synth photos --classes 4 --train-images 200 --val-images 20 --quiet
for id in a b c; do coordinator "$id" "$old"; done
worker w1 "$old"
worker w2 "$old"
until_ "the job is accepted" 120 "$old" submit photos --model simplenet --image-size 32 --batch-size 8 --shards 4 --threads 1 --pictures=false \
	--precision fp32 --epochs "${EPOCHS:-40}" --key this --quiet
until_ "the job is training" 300 has "$old" 'j["update"] > 5 and j["state"] == "running"'
"$old" coordinator backup mp.backup --quiet
halt w1 w2
until_ "the job is unfinished (otherwise increase EPOCHS)" 0 has "$old" 'j["state"] == "running"'
refused "$new_version" "$new" jobs
refused "$new_version, the coordinator runs $old_version" "$new" worker --cpu --slot 3
halt a b c

echo "it is upgraded to $new_version, except for one coordinator at first"
coordinator a "$new"
coordinator b "$new"
coordinator c "$old"
until_ "the old coordinator is rejected" 120 grep -qF "the peer runs an earlier release, and the coordinator runs $new_version" a.log b.log
halt c
coordinator c "$new"
for id in a b c; do
	until_ "coordinator $id is ready" 120 ready "$id"
	until_ "coordinator $id has a snapshot" 60 compgen -G "data-$id/raft/snapshots/*/state.bin"
done
refused "the coordinator runs $new_version" "$old" jobs
refused "$old_version, and the coordinator runs $new_version" "$old" worker --cpu --slot 3
worker w1 "$new"
worker w2 "$new"
until_ "the job finishes" 1800 has "$new" 'j["state"] == "done"'
if "$new" jobs show 1 --ledger | grep -E "NOT (PROVEN|VERIFIED)" || grep "rolled back" ./?.log; then exit 1; fi
halt w1 w2 a b c

echo "it is downgraded"
refused "newer version" "$old" coordinator --id a --listen "127.0.0.1:${at[a]}" --peers "$peers" --data-dir data-a --runs runs-a --http none
rm -r data-? runs-?
for id in a b c; do
	"$old" coordinator restore mp.backup --data-dir "data-$id" --runs "runs-$id" --quiet
	coordinator "$id" "$old"
done
until_ "the job is restored" 120 has "$old" 'j["state"] == "running"'
held=1
echo "all checks passed"
