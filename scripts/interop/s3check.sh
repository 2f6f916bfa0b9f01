#!/usr/bin/env bash
# Copies of checkpoints against a real server that speaks S3, from the store's own suite to the words of the command line: against
# the one that S3_ENDPOINT=http://HOST:PORT names, whose access key is "key" and whose secret is "very-secret", or against
# versitygw, which this builds into DIR and runs while the tests last.
#
#   scripts/interop/s3check.sh DIR
set -euo pipefail
dir=$1
export AWS_EC2_METADATA_DISABLED=true
port=$((20000 + RANDOM % 20000))

if [ -z "${S3_ENDPOINT:-}" ]; then
	[ -x "$dir/versitygw" ] || GOBIN=$(realpath -m "$dir") GOFLAGS= go install github.com/versity/versitygw/cmd/versitygw@v1.8.0
	work=$(mktemp -d)
	mkdir "$work/buckets" "$work/attributes" # these beside the files: not every temporary folder has extended ones
	(cd "$work" && go run "$(go env GOROOT)/src/crypto/tls/generate_cert.go" --host 127.0.0.1 --ca 2>"$work/log")
	# With TLS, as S3 is used: without, this version refuses the checksums that follow signed pieces.
	"$dir/versitygw" --access key --secret very-secret --port 127.0.0.1:$port --cert "$work/cert.pem" --key "$work/key.pem" \
		posix --sidecar "$work/attributes" "$work/buckets" >"$work/log" 2>&1 &
	trap 'kill %1; wait; rm -rf "$work"' EXIT
	export S3_ENDPOINT=https://127.0.0.1:$port SSL_CERT_FILE=$work/cert.pem
	for _ in $(seq 100); do
		(exec 3<>/dev/tcp/127.0.0.1/$port) 2>/dev/null && break
		kill -0 %1 2>/dev/null || { cat "$work/log" >&2; exit 1; }
		sleep 0.1
	done
fi
go test -count=1 -v -run '^TestServer$' ./run/checkpoint/s3
go test -count=1 -v -run '^TestResumeFromS3$' ./cmd/training
