#!/bin/bash
# Trains on several nodes, with one worker per GPU:
#
#   sbatch --nodes=4 --gpus-per-node=8 --cpus-per-task=64 deploy/slurm/cluster.sh photos --model resnet18 --epochs 40
#
# Request GPUs in any form; a default here would conflict with the other forms. Without GPUs, each task is a CPU worker.
# Slurm options go before the script and override those below. After it come the dataset, at the same path on every node, and the options
# of `mp submit`. The coordinator runs on the first node. If another node or a worker fails, the rest continue.
#
# cluster-JOBID in the submission directory stores the runs and the coordinator's state, and must be on a shared file system. On
# preemption, and three minutes before the time limit, the job is saved and requeued. If the first node fails, it resumes from the last
# checkpoint. To resume after scancel:
#
#   CLUSTER=cluster-JOBID sbatch ... (the same command)
#SBATCH --job-name=mp
#SBATCH --nodes=2
#SBATCH --ntasks-per-node=1
#SBATCH --cpus-per-task=8
#SBATCH --mem-per-cpu=3G
#SBATCH --time=24:00:00
#SBATCH --signal=USR1@180
#SBATCH --requeue
#SBATCH --no-kill
#SBATCH --open-mode=append
set -eu

if [ $# = 0 ] || [ "${1#-}" != "$1" ]; then
	echo "missing dataset; usage: sbatch deploy/slurm/cluster.sh DATA [mp submit options]" >&2
	exit 64
fi
cluster=$(realpath -m "${CLUSTER:-cluster-$SLURM_JOB_ID}")
(umask 077 && mkdir -p "$cluster" && { [ -s "$cluster/token" ] || od -An -N32 -tx1 /dev/urandom | tr -d ' \n' >"$cluster/token"; })

export SRUN_CPUS_PER_TASK=${SLURM_CPUS_PER_TASK:-1} # srun does not inherit it since Slurm 22.05
# --gpus-per-task confines each task to its GPU, which disables NVLink and PCIe peer-to-peer transfers. If srun does not inherit it, every
# task sees the job's GPUs on its node. --gpu-bind=none would unset CUDA_VISIBLE_DEVICES in Slurm 22.05.
unset SLURM_GPUS_PER_TASK SLURM_TRES_PER_TASK SLURM_TRES_BIND

# Each node reports its GPUs and the address at which it sees this node, whose own name may resolve to loopback (127.0.1.1 on Debian).
# shellcheck disable=SC2016 # expanded by the task
nodes=$(srun bash -c '[ "${SLURM_LOCALID:-0}" != 0 ] || echo "${SLURM_GPUS_ON_NODE:-0} ${SLURM_LAUNCH_NODE_IPADDR:-}"')
host=$(hostname) workers=0
while read -r gpus address; do
	workers=$((workers + gpus))
	case $address in '' | 127.* | ::1 | ::ffff:127.*) ;; *:*) host=[$address] ;; *) host=$address ;; esac
done <<<"$nodes"
if [ $workers = 0 ]; then
	echo "The job has no GPUs and trains on CPUs; request GPUs with sbatch --gpus-per-node=N." >&2
	workers=${SLURM_NTASKS:-$((SLURM_JOB_NUM_NODES * ${SLURM_NTASKS_PER_NODE:-1}))}
fi

port=$((20000 + SLURM_JOB_ID % 10000)) # several clusters can share a node
export MP_COORDINATOR=$host:$port MP_TOKEN_FILE=$cluster/token MP_TLS=on
mp coordinator --listen "0.0.0.0:$port" --advertise "$MP_COORDINATOR" --data-dir "$cluster/coordinator" --runs "$cluster/runs" --http none \
	--expect-workers "$workers" --dismiss --linger 60s &
coordinator=$!
trap 'kill $coordinator 2>/dev/null; wait $coordinator || :' EXIT

mp submit --upload=false "$@" --key "$cluster" # the workers read DATA themselves

# If the first node fails, this script dies with it, and Slurm would wait for the time limit. The workers requeue the job instead.
export MP_COORDINATOR_TIMEOUT=60s MP_ON_COORDINATOR_TIMEOUT="scontrol requeue $SLURM_JOB_ID"
code=0
# A task per GPU takes its own; otherwise a node's first task takes all. It must become mp, because proctrack/cgroup signals only the task.
# shellcheck disable=SC2016 # expanded by the task
srun --no-kill --kill-on-bad-exit=0 --wait=0 bash -c 'case ${SLURM_GPUS_ON_NODE:-0} in
0) exec mp worker --data "$1" --cpu ;;
"$2") exec mp worker --data "$1" --gpu "$SLURM_LOCALID" ;;
*) [ "${SLURM_LOCALID:-0}" != 0 ] || exec mp worker --data "$1" --all-gpus ;;
esac' worker "$1" "${SLURM_NTASKS_PER_NODE:-1}" || code=$?

# mp has saved the job. Requeue it after a time limit or preemption, but not after scancel.
if [ $code = 85 ]; then
	if scontrol show job "$SLURM_JOB_ID" | grep -q JobState=RUNNING; then
		echo "Job $SLURM_JOB_ID is saved and requeued."
		scontrol requeue "$SLURM_JOB_ID"
	fi
	exit 85
fi
# Workers also exit with 0 after a failed job, and a job can succeed without some of its workers.
if mp jobs --json | grep -q '"state":"done"'; then exit 0; fi
mp jobs show 1 >&2
exit $((code ? code : 1))
