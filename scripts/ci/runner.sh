# shellcheck shell=bash
# Runs named checks, in the foreground or the background, and collects their results. stages.sh sources this file.

logs=build/checks
# A check exits with this status if its tool is missing. It then counts as skipped, except in CI.
unavailable=75
failed=0 results=() pending_names=() pending_pids=()
mkdir -p $logs

# Each background check has its own process group, so that its compilers stop with it.
stop_checks() { for pid in "${pending_pids[@]}"; do kill -- "-$pid" 2>/dev/null; done; }
trap stop_checks EXIT

# record RESULT SECONDS NAME
record() { results+=("$(printf '%-8s %4d s  %s' "$@")"); }

# print_summary fails if a check did.
print_summary() {
	record total $SECONDS ""
	printf '%s\n' "" "${results[@]}"
	return $failed
}

# check NAME COMMAND... records the result of a command.
check() {
	local start=$SECONDS status=0
	printf '\n%s\n' "$1"
	"${@:2}" || status=$?
	if [ $status = 0 ]; then
		record passed $((SECONDS - start)) "$1"
	elif [ $status = $unavailable ] && [[ ! ${CI:-} =~ ^(1|true)$ ]]; then
		record skipped $((SECONDS - start)) "$1: a tool is missing, see above"
	else
		record FAILED $((SECONDS - start)) "$1"
		failed=1
		return 1
	fi
}

# prepare NAME COMMAND... is a check that later ones depend on, so its failure ends the script.
prepare() { check "$@" || print_summary || exit; }

# start_check NAME COMMAND... runs a check in the background, until await_checks.
start_check() {
	set -m
	"${@:2}" </dev/null >"$logs/${1// /-}.log" 2>&1 &
	set +m
	pending_names+=("$1") pending_pids+=($!)
}

# await_check NAME PID
await_check() {
	local status=0
	wait "$2" || status=$?
	cat "$logs/${1// /-}.log"
	return $status
}

await_checks() {
	for i in "${!pending_pids[@]}"; do check "${pending_names[i]}" await_check "${pending_names[i]}" "${pending_pids[i]}"; done
	pending_names=() pending_pids=()
}
