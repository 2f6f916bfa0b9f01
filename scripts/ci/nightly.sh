#!/usr/bin/env bash
# What takes too long for every change, one after another, and a table of it: build/nightly.md. Fails if any of it does.
#
#   scripts/ci/nightly.sh [TARGET...]    targets of make; without any: those that --list prints
#
# FUZZTIME=, SEQUENCES= and MINUTES= shorten it. What each says is kept in build/nightly/.
set -uo pipefail
cd "$(dirname "$0")/../.."

targets=(speed-check ratios cuda slow-tests differential pretrained-check sweep layouts race fuzz sequences drills soak install-{oldest,debian,conda} torch-{oldest,newest}
	{kube,slurm,s3,mlflow,tensorboard,upgrade}-check)
if [ "${1:-}" = --list ]; then echo "${targets[*]}" && exit; fi
if [ $# = 0 ]; then set -- "${targets[@]}"; fi
logs=build/nightly
mkdir -p $logs
page=$(mktemp build/.nightly-XXXXXX)
chmod 644 "$page"
trap 'rm -f "$page"' EXIT
failed=0
{
	echo "# Results of make nightly"
	echo
	echo "Written by \`make nightly${TLS:+ TLS=$TLS}${FUZZTIME:+ FUZZTIME=$FUZZTIME}${SEQUENCES:+ SEQUENCES=$SEQUENCES}${MINUTES:+ MINUTES=$MINUTES}\` on $(date -u +%F), at commit $(git rev-parse --short HEAD), on $(nproc) cores."
	echo
	echo "| target | minutes | result |"
	echo "|---|---|---|"
	for target in "$@"; do
		began=$(date +%s)
		verdict=passed
		if ! make --no-print-directory "$target" >$logs/"$target".log 2>&1; then verdict=FAILED failed=1; fi
		echo "| $target | $(awk "BEGIN { printf \"%.1f\", ($(date +%s) - $began) / 60 }") | $verdict |"
		echo "$target: $verdict" >&2
		if [ $verdict = FAILED ]; then tail -n 20 $logs/"$target".log >&2; fi
	done
	for target in "$@"; do
		case $target in # whose tables are worth keeping
		drills) said=$(sed -n '/^ *drill .* result /,/ passed, .* failed, /p' $logs/drills.log) ;;
		fuzz) said=$(sed -n '/^package  *target /,$p' $logs/fuzz.log) ;;
		speed-check) said=$(sed -n '/, documented /p; /^skipped/p' $logs/speed-check.log) ;;
		ratios) said=$(sed -n '/^Ratios with /p; /^|/p; /^- /p' $logs/ratios.log) ;;
		soak) said=$(sed -n '/mp drill soak /p; /^soak/,/^samples lost/p' $logs/soak.log) ;;
		*) continue ;;
		esac
		printf '\n## make %s\n\n' "$target"
		sed 's/^/    /' <<<"$said"
	done
} >"$page"
mv "$page" build/nightly.md
exit $failed
