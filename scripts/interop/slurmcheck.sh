#!/usr/bin/env bash
# Tests train.sh and cluster.sh on a real two-node Slurm on this machine: `make slurm-check`, as root, with Debian's slurm-wlm and munge.
# Jobs on two simulated GPUs must use both. CPU jobs are interrupted once. All must end with the weights of an undisturbed run.
# Slurm's default process tracking, which signals only a task, needs cgroups; PROCTRACK=linuxproc does not.
set -euo pipefail
cd "$(dirname "$0")/../.."

for tool in slurmctld slurmd munged; do
	command -v $tool >/dev/null || { echo "missing $tool; run: apt-get install -y slurm-wlm munge" >&2; exit 1; }
done
if [ "$(id -u)" != 0 ]; then echo "run this as root: the Slurm daemons need it" >&2; exit 1; fi

repository=$PWD scripts=$PWD/deploy/slurm PATH=$PWD:$PATH
dir=$(mktemp -d)
export SLURM_CONF=$dir/slurm.conf # before the trap, whose scancel must not reach another Slurm
stop() {
	local file pid
	scancel --user=root 2>/dev/null || :
	for _ in {1..60}; do if [ "$(squeue -h 2>/dev/null)" ]; then sleep 1; else break; fi; done # jobs need the daemons to end
	for file in "$dir"/{n1,n2,slurmctld,munged}.pid; do
		if pid=$(cat "$file" 2>/dev/null) && kill "$pid" 2>/dev/null; then timeout 10 tail --pid="$pid" -s 0.1 -f /dev/null || :; fi
	done
	find /sys/fs/cgroup/freezer/slurm_n[12] -depth -type d -delete 2>/dev/null || : # left by the nodes that were killed
	if [ "${passed:-}" ]; then rm -rf "$dir"; else echo "logs are in $dir" >&2; fi
}
trap stop EXIT
chmod 755 "$dir"

host=$(hostname -s)
cat >"$SLURM_CONF" <<CONF
ClusterName=check
SlurmctldHost=$host(127.0.0.1)
SlurmctldPort=16817
AuthType=auth/munge
AuthInfo=socket=$dir/munge.socket
ProctrackType=proctrack/${PROCTRACK:-cgroup}
TaskPlugin=task/none
SelectType=select/cons_tres
SelectTypeParameters=CR_Core
SlurmUser=root
SlurmdUser=root
SlurmdParameters=config_overrides
StateSaveLocation=$dir/state
SlurmdSpoolDir=$dir/%n
SlurmctldPidFile=$dir/slurmctld.pid
SlurmdPidFile=$dir/%n.pid
SlurmctldLogFile=$dir/slurmctld.log
SlurmdLogFile=$dir/%n.log
ReturnToService=2
PreemptType=preempt/partition_prio
PreemptMode=REQUEUE
MailProg=/bin/true
GresTypes=gpu
NodeName=n[1-2] NodeHostname=$host NodeAddr=127.0.0.1 Port=[17001-17002] CPUs=4 CoresPerSocket=4 RealMemory=16000 Gres=gpu:2 State=UNKNOWN
PartitionName=low Nodes=n[1-2] Default=YES State=UP PriorityTier=1 GraceTime=60
PartitionName=abrupt Nodes=n[1-2] State=UP PriorityTier=1
PartitionName=high Nodes=n[1-2] State=UP PriorityTier=10 PreemptMode=OFF
CONF
echo CgroupMountpoint=/sys/fs/cgroup >"$dir/cgroup.conf"
mkdir "$dir/state" "$dir/work" "$dir/simulated"
# Slurm needs a device file for each GPU, and never opens it.
mknod "$dir/gpu0" c 1 3 && mknod "$dir/gpu1" c 1 5
echo "Name=gpu File=$dir/gpu[0-1]" >"$dir/gres.conf"
# A simulated GPU computes on the CPU, so its rounding depends on the number of threads that the worker starts with.
cat >"$dir/simulated/mp" <<SH
#!/bin/sh
echo "\$1 sees \$CUDA_VISIBLE_DEVICES" >&2
MP_THREADS=1 PRETEND_GPUS=2 exec "$repository/test/pretendgpu/run.sh" "$repository/mp" "\$@"
SH
chmod +x "$dir/simulated/mp"
(umask 077 && head -c 32 /dev/urandom >"$dir/munge.key")
munged --force --key-file="$dir/munge.key" --socket="$dir/munge.socket" --pid-file="$dir/munged.pid" --log-file="$dir/munged.log" --seed-file="$dir/munge.seed" 2>/dev/null
slurmctld
slurmd -N n1
slurmd -N n2

until_() { # until_ WHAT SECONDS COMMAND...: waits until the command succeeds
	local what=$1 end=$((SECONDS + $2))
	shift 2
	until "$@" 2>/dev/null; do
		if [ $SECONDS -gt $end ]; then
			echo "FAILED  $what" >&2
			tail -n 20 "$dir"/work/slurm-*.out >&2
			exit 1
		fi
		sleep 0.5
	done
	echo "ok      $what, ${SECONDS} s"
}
is() { scontrol show job "$1" | grep -q "JobState=$2"; }                  # is JOB STATE
printed() { grep -q "$2" "$dir/work/slurm-$1.out"; }                         # printed JOB PATTERN
ready() { [ "$(sinfo -h -p low -t idle -o %D)" = 2 ]; }
# Shortens Slurm's two-minute delay. A node rejects a job that restarts in the second in which it ended.
requeued() { is "$1" PENDING && scontrol update "JobId=$1" StartTime=now+3; }
checkpoint() { [ -e "$(echo "$1"/*/checkpoints/latest)" ]; }              # checkpoint RUNS
latest() { cat "$1"/*/checkpoints/latest; }                               # latest RUNS
advanced() { [ "$(latest "$1")" != "$2" ]; }                              # advanced RUNS CHECKPOINT
sum() { # sum RUNS: SHA-256 of the weights, without metadata
	local run
	run=$(echo "$1"/*)
	python3 - "$run/checkpoints/$(cat "$run/checkpoints/latest")/model.safetensors" <<-'PY'
		import hashlib, sys
		file = open(sys.argv[1], "rb").read()
		print(hashlib.sha256(file[8 + int.from_bytes(file[:8], "little"):]).hexdigest())
	PY
}

same() { [ "$(sum "$1")" = "$want" ] || { echo "FAILED  the weights in $1 differ from those of an undisturbed run" >&2; exit 1; }; } # same RUNS
both() { # both RUNS: two workers, which cannot share a GPU, computed shards
	[ "$(grep -h '"kind":"worker".*"shards":\[[0-9]' "$1"/*/*.jsonl | grep -o '"worker":{"worker":[0-9]*' | sort -u | wc -l)" = 2 ]
}

# Simulates a power failure: slurmd, its steps and their processes disappear without notice.
dies() { # dies NODE
	local pid parent all=
	kill -9 "$(cat "$dir/$1.pid")"
	# shellcheck disable=SC2013 # PIDs contain no spaces
	for pid in $(grep -lsz "^SLURMD_NODENAME=$1$" /proc/[0-9]*/environ | cut -d/ -f3); do
		parent=$(ps -o ppid= -p "$pid" 2>/dev/null | tr -d " " || :) # ps pads short PIDs, and rejects padded ones
		case $(ps -o args= -p "${parent:-0}" 2>/dev/null) in slurmstepd*) all="$all $parent" ;; esac
		all="$all $pid"
	done
	# shellcheck disable=SC2086 # a list
	kill -9 $all 2>/dev/null || :
	scontrol update "NodeName=$1" State=DOWN Reason="the check"
}
task_on() { # task_on NODE: the PID of the node's mp worker
	local pid
	for pid in $(pgrep -f '^mp worker'); do
		if grep -qsz "^SLURMD_NODENAME=$1$" "/proc/$pid/environ" && grep -qsz "^SLURM_CONF=$SLURM_CONF$" "/proc/$pid/environ"; then echo "$pid"; fi
	done
}
returns() { # returns NODE
	slurmd -N "$1"
	scontrol update "NodeName=$1" State=RESUME 2>/dev/null || : # it may be back by itself
}

cd "$dir/work"
until_ "two nodes are ready" 60 ready
mp data synth photos --classes 4 --train-images 200 --val-images 20 --quiet
options=(--model simplenet --image-size 32 --shards 4 --threads 1 --pictures=false --precision fp32)

job=(photos "${options[@]}" --batch-size 20 --epochs 1 --print-freq 2)
"$dir/simulated/mp" train "${job[@]}" --gpus 0 --runs one-gpu --http none --quiet >/dev/null 2>&1
want=$(sum one-gpu)
for gpus in --gpus=2 --gres=gpu:2 --gpus-per-node=2 "--gpus=2 --ntasks-per-gpu=1"; do
	# shellcheck disable=SC2086 # several options
	g=$(PATH=$dir/simulated:$PATH sbatch --parsable $gpus --cpus-per-task=2 "$scripts/train.sh" "${job[@]}" --runs "runs$gpus")
	until_ "train.sh completes with $gpus" 600 is "$g" COMPLETED
	until_ "both GPUs trained" 0 both "runs$gpus"
	same "runs$gpus"
done
for gpus in "--ntasks-per-node=2 --gpus-per-task=1" --gpus-per-task=2 "--gpus=2 --ntasks-per-gpu=1" --gres=gpu:2 --gpus-per-node=2; do
	# shellcheck disable=SC2086 # several options
	g=$(PATH=$dir/simulated:$PATH sbatch --parsable --nodes=1 $gpus --cpus-per-task=1 "$scripts/cluster.sh" "${job[@]}")
	until_ "cluster.sh completes with $gpus" 600 is "$g" COMPLETED
	until_ "both GPUs trained" 0 both "cluster-$g/runs"
	until_ "each worker saw both GPUs" 0 test "$(grep '^worker sees' "slurm-$g.out" | sort -u)" = "worker sees 0,1"
	same "cluster-$g/runs"
done

# The workers pack photos at 128 pixels by default, and must derive the packs of a job with another size.
python3 - <<'PY'
import os, random, struct, zlib

def chunk(kind, body):
    return struct.pack(">I", len(body)) + kind + body + struct.pack(">I", zlib.crc32(kind + body))

random.seed(1)
for i in range(24):
    os.makedirs(f"large/class{i % 2}", exist_ok=True)
    rows = b"".join(b"\0" + random.randbytes(3 * 240) for _ in range(200))
    with open(f"large/class{i % 2}/{i}.png", "wb") as file:
        file.write(b"\x89PNG\r\n\x1a\n" + chunk(b"IHDR", struct.pack(">IIBBBBB", 240, 200, 8, 2, 0, 0, 0)) + chunk(b"IDAT", zlib.compress(rows)) + chunk(b"IEND", b""))
PY
job=(large "${options[@]}" --image-size 160 --store whole --cpu --batch-size 8 --epochs 1)
g=$(sbatch --parsable --cpus-per-task=1 "$scripts/cluster.sh" "${job[@]}")
until_ "cluster.sh completes with --image-size 160" 300 is "$g" COMPLETED
mp train "${job[@]}" --runs alone-large --http none --quiet >/dev/null
want=$(sum alone-large)
same "cluster-$g/runs"

job=(photos "${options[@]}" --cpu --batch-size 8 --epochs "${EPOCHS:-12}")
one=(--cpus-per-task=1) several=(--gpus-per-task=0 --cpus-per-task=1)
mp train "${job[@]}" --runs alone --http none --quiet >/dev/null
want=$(sum alone)

a=$(sbatch --parsable "${several[@]}" "$scripts/cluster.sh" "${job[@]}" --lr 1000 --weight-decay 1 --warmup 0)
until_ "a job that diverges fails" 600 is "$a" FAILED
until_ "its output has the reason" 0 printed "$a" "NaN or infinite"

# The time limit's signal is sent by hand: the shortest limit is a minute.
a=$(sbatch --parsable "${one[@]}" "$scripts/train.sh" "${job[@]}")
until_ "one node trains" 600 checkpoint runs
scancel --signal=USR1 "$a"
until_ "the time limit requeues it" 60 requeued "$a"
saved=$(latest runs)
until_ "it resumes" 600 advanced runs "$saved"
scancel "$a"
until_ "scancel ends it" 60 is "$a" CANCELLED
until_ "both stops saved the run" 0 test "$(grep -c 'stopped on request' "slurm-$a.out")" = 2
a=$(sbatch --parsable "${one[@]}" "$scripts/train.sh" "${job[@]}")
until_ "the same command resumes it and completes" 1200 is "$a" COMPLETED
same runs

b=$(sbatch --parsable "${several[@]}" "$scripts/cluster.sh" "${job[@]}")
until_ "two nodes train" 600 checkpoint "cluster-$b/runs"
scancel --signal=USR1 "$b"
until_ "the time limit requeues them" 60 requeued "$b"
until_ "they resume after the time limit" 600 printed "$b" "resumes with"
c=$(sbatch --parsable -p high --nodes=2 --ntasks-per-node=1 --cpus-per-task=4 --wrap "sleep 1")
until_ "preemption requeues them" 90 requeued "$b"
until_ "the other job runs" 60 is "$c" COMPLETED
until_ "they resume" 120 is "$b" RUNNING
scancel "$b"
until_ "scancel ends them" 60 is "$b" CANCELLED
until_ "the nodes are free" 60 ready
d=$(CLUSTER=cluster-$b sbatch --parsable "${several[@]}" "$scripts/cluster.sh" "${job[@]}" --seed 99)
until_ "a new job with other options is rejected" 120 is "$d" FAILED
until_ "its output has the remedy" 0 printed "$d" "set CLUSTER to a new directory"
d=$(CLUSTER=cluster-$b sbatch --parsable "${several[@]}" "$scripts/cluster.sh" "${job[@]}")
until_ "a new job resumes the run and completes" 1200 is "$d" COMPLETED
same "cluster-$b/runs"
printed "$d" "resumes with"

# With the default GraceTime of 0, Slurm requeues the job itself and signals all processes at once.
h=$(sbatch --parsable -p abrupt "${several[@]}" "$scripts/cluster.sh" "${job[@]}")
until_ "two nodes train without a grace time" 600 checkpoint "cluster-$h/runs"
c=$(sbatch --parsable -p high --nodes=2 --ntasks-per-node=1 --cpus-per-task=4 --wrap "sleep 1")
until_ "preemption requeues them" 90 requeued "$h"
until_ "the workers stopped gracefully" 0 printed "$h" "stopped on request"
saved=$(latest "cluster-$h/runs")
until_ "they resume" 600 advanced "cluster-$h/runs" "$saved"
kill -9 "$(task_on n2)"
scancel --signal=USR1 "$h"
until_ "the time limit requeues them although a task was killed" 90 requeued "$h"
until_ "they resume and complete" 1200 is "$h" COMPLETED
same "cluster-$h/runs"

e=$(sbatch --parsable "${several[@]}" "$scripts/cluster.sh" "${job[@]}")
until_ "two nodes train again" 600 checkpoint "cluster-$e/runs"
dies n2
until_ "the first node completes without the second" 1200 is "$e" COMPLETED
same "cluster-$e/runs"
returns n2
until_ "two nodes are ready again" 60 ready

f=$(sbatch --parsable "${several[@]}" "$scripts/cluster.sh" "${job[@]}")
until_ "two nodes train once more" 600 checkpoint "cluster-$f/runs"
dies n1
until_ "losing the first node requeues the job" 180 requeued "$f"
returns n1
until_ "it resumes and completes" 1200 is "$f" COMPLETED
same "cluster-$f/runs"
passed=1
echo "all passed: weights $want"
