#!/bin/bash
# Trains on several nodes, with one worker per GPU:
#
#   sbatch --nodes=4 --ntasks-per-node=8 deploy/slurm/cluster.sh photos --model resnet18 --epochs 40
#   sbatch --nodes=2 --gpus-per-task=0 deploy/slurm/cluster.sh photos
#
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
#SBATCH --gpus-per-task=1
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

# The port depends on the job, so that several clusters can share a node.
MP_COORDINATOR=$(hostname):$((20000 + SLURM_JOB_ID % 10000))
export MP_COORDINATOR MP_TOKEN_FILE=$cluster/token MP_TLS=on

workers=${SLURM_NTASKS:-$((SLURM_JOB_NUM_NODES * ${SLURM_NTASKS_PER_NODE:-1}))}
mp coordinator --listen "$MP_COORDINATOR" --data-dir "$cluster/coordinator" --runs "$cluster/runs" --http none --expect-workers "$workers" --dismiss --linger 60s &
coordinator=$!
trap 'kill $coordinator 2>/dev/null; wait $coordinator' EXIT

mp submit "$@" --key "$cluster"

export SRUN_CPUS_PER_TASK=${SLURM_CPUS_PER_TASK:-1} # srun does not inherit it since Slurm 22.05
code=0
# --gpus-per-task confines each task to its GPU, which disables NVLink and PCIe peer-to-peer transfers. If srun does not inherit it, every
# task sees the job's GPUs on its node, and selects one by its local rank. --gpu-bind=none would unset CUDA_VISIBLE_DEVICES in Slurm 22.05.
unset SLURM_GPUS_PER_TASK SLURM_TRES_PER_TASK SLURM_TRES_BIND
# A task restarts its worker after a crash and leaves signals to mp. It requeues the job if the first node is unreachable for a minute;
# Slurm would otherwise wait for the time limit.
# shellcheck disable=SC2016 # expanded by the task
srun --no-kill --kill-on-bad-exit=0 bash -c 'trap : TERM USR1
IFS=, read -ra gpus <<<"${SLURM_GPUS_ON_NODE:+${CUDA_VISIBLE_DEVICES:-}}"
silent=0
while sleep 15; do
	if timeout 5 bash -c ": </dev/tcp/${MP_COORDINATOR/:/\/}"; then silent=0; elif [ $((silent += 1)) = 4 ]; then scontrol requeue "$SLURM_JOB_ID"; fi
done >/dev/null 2>&1 &
trap "kill $!" EXIT
while :; do
	mp worker --data "$1" ${gpus:+--gpu $((SLURM_LOCALID % ${#gpus[@]}))} && exit
	code=$?
	case $code in 64 | 85) exit $code ;; esac
	sleep 1
done' worker "$1" || code=$?

# mp has saved the job. Requeue it after a time limit or preemption, but not after scancel.
if [ $code = 85 ] && scontrol show job "$SLURM_JOB_ID" | grep -q JobState=RUNNING; then
	echo "Job $SLURM_JOB_ID is saved and requeued."
	scontrol requeue "$SLURM_JOB_ID"
fi
exit $code
