#!/bin/bash
# Trains on one node, with all GPUs that Slurm gives:
#
#   sbatch deploy/slurm/train.sh photos --model resnet18 --epochs 40
#   sbatch --gpus=0 --cpus-per-task=16 --time=2:00:00 deploy/slurm/train.sh photos
#
# Slurm's own options come before the script's name and replace those below, the options of `mp train` after it. Runs go to runs/ in the
# folder of sbatch. Three minutes before the time limit the run is saved and the job goes back to the queue, where it goes on; so it does
# after preemption, and from its last checkpoint when the node fails. scancel saves the run and ends the job: the same command continues it.
#SBATCH --job-name=mp
#SBATCH --nodes=1
#SBATCH --ntasks=1
#SBATCH --cpus-per-task=8
#SBATCH --mem-per-cpu=3G
#SBATCH --gpus=1
#SBATCH --time=24:00:00
#SBATCH --signal=USR1@180
#SBATCH --requeue
#SBATCH --open-mode=append
set -u
export SRUN_CPUS_PER_TASK=${SLURM_CPUS_PER_TASK:-1} # Slurm 22.05 and later no longer tell srun

# As a step, it also hears of preemption.
srun --ntasks=1 bash -c 'exec mp train --resume auto --http none ${CUDA_VISIBLE_DEVICES:+--gpus all} "$@"' train "$@"
code=$?

# mp has saved the run. scancel ends the job with that; after the time limit's signal, or that of preemption, it is not over.
if [ $code = 85 ] && scontrol show job "$SLURM_JOB_ID" | grep -q JobState=RUNNING; then
	echo "Job $SLURM_JOB_ID goes on when it gets its next turn."
	scontrol requeue "$SLURM_JOB_ID"
fi
exit $code
