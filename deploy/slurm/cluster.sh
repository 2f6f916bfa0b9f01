#!/bin/bash
# Trains on several nodes, with a worker for each GPU:
#
#   sbatch --nodes=4 --ntasks-per-node=8 deploy/slurm/cluster.sh photos --model resnet18 --epochs 40
#   sbatch --nodes=2 --gpus-per-task=0 deploy/slurm/cluster.sh photos
#
# Slurm's own options come before the script's name and replace those below; then come the images, which every node needs at the same place, and
# the options of `mp submit`. The coordinator runs on the first node. A node or worker that fails is missed and no more: the others go on.
#
# The cluster's folder, cluster-JOBID in the folder of sbatch, must be on a disk that all nodes share. It has the runs, in runs/, and what the
# coordinator must not forget. Three minutes before the time limit the job is saved and goes back to the queue, where it goes on; so it does
# after preemption, and from the last checkpoint when the first node fails. After scancel this continues it:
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
	echo "name the images first: sbatch deploy/slurm/cluster.sh IMAGES [OPTION OF mp submit]..." >&2
	exit 64
fi
cluster=$(realpath -m "${CLUSTER:-cluster-$SLURM_JOB_ID}")
(umask 077 && mkdir -p "$cluster" && { [ -s "$cluster/token" ] || od -An -N32 -tx1 /dev/urandom | tr -d ' \n' >"$cluster/token"; })

# Every process of mp below reads these. Other clusters of the node have other ports.
export MP_COORDINATOR=$(hostname):$((20000 + SLURM_JOB_ID % 10000)) MP_TOKEN_FILE=$cluster/token MP_TLS=on

workers=${SLURM_NTASKS:-$((SLURM_JOB_NUM_NODES * ${SLURM_NTASKS_PER_NODE:-1}))}
mp coordinator --listen "$MP_COORDINATOR" --data-dir "$cluster/coordinator" --runs "$cluster/runs" --http none --expect-workers "$workers" --dismiss --linger 60s &
coordinator=$!
trap 'kill $coordinator 2>/dev/null; wait $coordinator' EXIT

mp submit "$@" --key "$cluster"

# A worker that ends otherwise than as asked for begins again. Signals are for mp, which saves the job with the last worker.
export SRUN_CPUS_PER_TASK=${SLURM_CPUS_PER_TASK:-1} # Slurm 22.05 and later no longer tell srun
code=0
# Without the first node, which has the coordinator and this script, Slurm would let the others wait until the time limit: they requeue the job.
srun --no-kill --kill-on-bad-exit=0 bash -c 'trap : TERM USR1
silent=0
while sleep 15; do
	if timeout 5 bash -c ": </dev/tcp/${MP_COORDINATOR/:/\/}"; then silent=0; elif [ $((silent += 1)) = 4 ]; then scontrol requeue "$SLURM_JOB_ID"; fi
done >/dev/null 2>&1 &
trap "kill $!" EXIT
while :; do
	mp worker --data "$1" && exit
	code=$?
	case $code in 64 | 85) exit $code ;; esac
	sleep 1
done' worker "$1" || code=$?

# scancel ends the job with that; after the time limit's signal, or that of preemption, it is not over.
if [ $code = 85 ] && scontrol show job "$SLURM_JOB_ID" | grep -q JobState=RUNNING; then
	echo "Job $SLURM_JOB_ID goes on when it gets its next turn."
	scontrol requeue "$SLURM_JOB_ID"
fi
exit $code
