#!/bin/bash
# Trains on one node with all allocated GPUs:
#
#   sbatch --gpus=4 deploy/slurm/train.sh photos --model resnet18 --epochs 40
#   sbatch --cpus-per-task=16 --time=2:00:00 deploy/slurm/train.sh photos
#
# Request GPUs in any form; a default here would conflict with the other forms.
# Slurm options go before the script and override those below; options of `mp train` go after it. Runs are stored in runs/ in the
# submission directory. On preemption, and three minutes before the time limit, the run is saved and the job is requeued. After a node
# failure it resumes from the last checkpoint. scancel saves the run and ends the job; the same command resumes it.
#SBATCH --job-name=mp
#SBATCH --nodes=1
#SBATCH --ntasks=1
#SBATCH --cpus-per-task=8
#SBATCH --mem-per-cpu=3G
#SBATCH --time=24:00:00
#SBATCH --signal=USR1@180
#SBATCH --requeue
#SBATCH --open-mode=append
set -u
export SRUN_CPUS_PER_TASK=${SLURM_CPUS_PER_TASK:-1} # srun does not inherit it since Slurm 22.05
[ "${CUDA_VISIBLE_DEVICES:-}" ] || echo "The job has no GPUs and trains on CPUs; request GPUs with sbatch --gpus=N." >&2

# Only a job step receives the preemption signal. One task owns all GPUs, so they can reach each other directly.
# shellcheck disable=SC2016 # expanded by the task
srun --ntasks=1 bash -c 'exec mp train --resume auto --http none ${CUDA_VISIBLE_DEVICES:+--gpus all} "$@"' train "$@"
code=$?

# mp has saved the run. Requeue it after a time limit or preemption, but not after scancel.
if [ $code = 85 ] && scontrol show job "$SLURM_JOB_ID" | grep -q JobState=RUNNING; then
	echo "Job $SLURM_JOB_ID is saved and requeued."
	scontrol requeue "$SLURM_JOB_ID"
fi
exit $code
