#!/usr/bin/env bash
# Tries train.sh and cluster.sh on a real Slurm of two nodes on this machine: `make slurm-check`, as root, with Debian's slurm-wlm and munge.
# Every job is interrupted once and must end with the weights of a run that was left alone.
set -euo pipefail
cd "$(dirname "$0")/.."

for tool in slurmctld slurmd munged; do
	command -v $tool >/dev/null || { echo "missing $tool; run: apt-get install -y slurm-wlm munge" >&2; exit 1; }
done
if [ "$(id -u)" != 0 ]; then echo "Slurm's daemons need root here" >&2; exit 1; fi

scripts=$PWD/deploy/slurm PATH=$PWD:$PATH
dir=$(mktemp -d)
stop() {
	scancel --user=root 2>/dev/null || :
	for file in "$dir"/*.pid; do kill "$(cat "$file")" 2>/dev/null || :; done
	if [ "${held:-}" ]; then rm -rf "$dir"; else echo "logs are in $dir" >&2; fi
}
trap stop EXIT
chmod 755 "$dir"

host=$(hostname -s)
export SLURM_CONF=$dir/slurm.conf
cat >"$SLURM_CONF" <<CONF
ClusterName=check
SlurmctldHost=$host(127.0.0.1)
SlurmctldPort=16817
AuthType=auth/munge
AuthInfo=socket=$dir/munge.socket
ProctrackType=proctrack/linuxproc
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
NodeName=n[1-2] NodeHostname=$host NodeAddr=127.0.0.1 Port=[17001-17002] CPUs=4 CoresPerSocket=4 RealMemory=16000 State=UNKNOWN
PartitionName=low Nodes=n[1-2] Default=YES State=UP PriorityTier=1 GraceTime=60
PartitionName=high Nodes=n[1-2] State=UP PriorityTier=10 PreemptMode=OFF
CONF
mkdir "$dir/state" "$dir/work"
(umask 077 && head -c 32 /dev/urandom >"$dir/munge.key")
munged --force --key-file="$dir/munge.key" --socket="$dir/munge.socket" --pid-file="$dir/munged.pid" --log-file="$dir/munged.log" --seed-file="$dir/munge.seed" 2>/dev/null
slurmctld
slurmd -N n1
slurmd -N n2

until_() { # until_ WHAT SECONDS COMMAND...: it is so within that time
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
	echo "held    $what, ${SECONDS} s"
}
is() { scontrol show job "$1" | grep -q "JobState=$2"; }                  # is JOB STATE
says() { grep -q "$2" "$dir/work/slurm-$1.out"; }                         # says JOB PATTERN
ready() { [ "$(sinfo -h -p low -t idle -o %D)" = 2 ]; }
again() { is "$1" PENDING && scontrol update "JobId=$1" StartTime=now; }  # Slurm waits two minutes by itself
checkpoint() { [ -e "$(echo "$1"/*/checkpoints/latest)" ]; }              # checkpoint RUNS
sum() { # sum RUNS: of the weights, without what the file says of their training
	local run
	run=$(echo "$1"/*)
	python3 - "$run/checkpoints/$(cat "$run/checkpoints/latest")/model.safetensors" <<-'PY'
		import hashlib, sys
		file = open(sys.argv[1], "rb").read()
		print(hashlib.sha256(file[8 + int.from_bytes(file[:8], "little"):]).hexdigest())
	PY
}

# What a node's power switch does: slurmd, its steps and their processes are gone, and Slurm hears nothing of it.
dies() { # dies NODE
	local pid parent all=
	kill -9 "$(cat "$dir/$1.pid")"
	for pid in $(grep -lsz "^SLURMD_NODENAME=$1$" /proc/[0-9]*/environ | cut -d/ -f3); do
		parent=$(ps -o ppid= -p "$pid" 2>/dev/null || :)
		case $(ps -o args= -p "${parent:-0}" 2>/dev/null) in slurmstepd*) all="$all $parent" ;; esac
		all="$all $pid"
	done
	kill -9 $all 2>/dev/null || :
	scontrol update "NodeName=$1" State=DOWN Reason="the check"
}
returns() { # returns NODE
	slurmd -N "$1"
	scontrol update "NodeName=$1" State=RESUME 2>/dev/null || : # it may be back by itself
}

cd "$dir/work"
until_ "two nodes are ready" 60 ready
mp data synth photos --classes 4 --train-images 200 --val-images 20 --quiet
job=(photos --cpu --model simplenet --image-size 32 --batch-size 8 --shards 4 --threads 1 --epochs "${EPOCHS:-12}" --pictures=false --precision fp32)
one=(--gpus=0 --cpus-per-task=1) several=(--gpus-per-task=0 --cpus-per-task=1)
mp train "${job[@]}" --runs alone --http none --quiet
want=$(sum alone)

# The time limit's signal is sent by hand: the shortest limit is a minute.
a=$(sbatch --parsable "${one[@]}" "$scripts/train.sh" "${job[@]}")
until_ "one node trains" 600 checkpoint runs
scancel --signal=USR1 "$a"
until_ "the time limit sends it back to the queue" 60 again "$a"
until_ "it goes on and ends" 1200 is "$a" COMPLETED
[ "$(sum runs)" = "$want" ] || { echo "FAILED  its weights are not those of a run that was left alone" >&2; exit 1; }

b=$(sbatch --parsable "${several[@]}" "$scripts/cluster.sh" "${job[@]}")
until_ "two nodes train" 600 checkpoint "cluster-$b/runs"
c=$(sbatch --parsable -p high --nodes=2 --ntasks-per-node=1 --cpus-per-task=4 --wrap "sleep 1")
until_ "preemption sends them back to the queue" 90 again "$b"
until_ "the other job runs" 60 is "$c" COMPLETED
until_ "they go on" 120 is "$b" RUNNING
scancel "$b"
until_ "scancel ends them" 60 is "$b" CANCELLED
until_ "the nodes are free" 60 ready
d=$(CLUSTER=cluster-$b sbatch --parsable "${several[@]}" "$scripts/cluster.sh" "${job[@]}")
until_ "another job continues theirs and ends" 1200 is "$d" COMPLETED
[ "$(sum "cluster-$b/runs")" = "$want" ] || { echo "FAILED  their weights are not those of a run that was left alone" >&2; exit 1; }
says "$d" "resumes with"

e=$(sbatch --parsable "${several[@]}" "$scripts/cluster.sh" "${job[@]}")
until_ "two nodes train again" 600 checkpoint "cluster-$e/runs"
dies n2
until_ "the first node goes on without the second and ends" 1200 is "$e" COMPLETED
[ "$(sum "cluster-$e/runs")" = "$want" ] || { echo "FAILED  its weights are not those of a run that was left alone" >&2; exit 1; }
returns n2
until_ "two nodes are ready again" 60 ready

f=$(sbatch --parsable "${several[@]}" "$scripts/cluster.sh" "${job[@]}")
until_ "two nodes train once more" 600 checkpoint "cluster-$f/runs"
dies n1
until_ "without the first node the job goes back to the queue" 180 again "$f"
returns n1
until_ "it goes on by itself and ends" 1200 is "$f" COMPLETED
[ "$(sum "cluster-$f/runs")" = "$want" ] || { echo "FAILED  its weights are not those of a run that was left alone" >&2; exit 1; }
held=1
echo "all held: weights $want"
