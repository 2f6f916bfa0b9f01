#!/bin/bash
# Trains on one node with all allocated GPUs:
#
#   sbatch --gpus=4 deploy/slurm/train.sh photos --model resnet18 --epochs 40
#   sbatch --cpus-per-task=16 --time=2:00:00 deploy/slurm/train.sh photos
#
# Request GPUs in any form; a default here would conflict with the other forms.
# Slurm options go before the script and override those below; options of `mp train` go after it. Runs are stored in runs/ in the
# submission directory. On preemption, and three minutes before the time limit, the run is saved and the job is requeued, unless three
# attempts in a row saved no new checkpoint. After a node failure it resumes from the last checkpoint. scancel saves the run and ends the
# job; the same command resumes it.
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
export SLURM_EXPORT_ENV=ALL                         # srun would inherit sbatch --export=NONE
export SRUN_CPUS_PER_TASK=${SLURM_CPUS_PER_TASK:-1} # srun does not inherit it since Slurm 22.05
[ "${CUDA_VISIBLE_DEVICES:-}" ] || echo "The job has no GPUs and trains on CPUs; request GPUs with sbatch --gpus=N." >&2
if [ "${SLURM_NTASKS_PER_GPU:-}" ]; then # srun would start mp once per GPU, despite --ntasks=1
	export SLURM_GPUS=${SLURM_GPUS:-$SLURM_GPUS_ON_NODE} SRUN_CPUS_PER_TASK=$SLURM_CPUS_ON_NODE
	unset SLURM_NTASKS_PER_GPU SLURM_TRES_BIND SLURM_GPU_BIND
fi

# The plain ID of one task in a job array also names the whole array.
slurm_job=${SLURM_ARRAY_JOB_ID:+${SLURM_ARRAY_JOB_ID}_$SLURM_ARRAY_TASK_ID}
slurm_job=${slurm_job:-$SLURM_JOB_ID}

# The run is stored under --runs, or in the directory that --resume names.
runs=${MP_RUNS:-runs} resumed='' previous=''
for word; do
	case $previous in --runs) runs=$word ;; --resume) resumed=$word ;; esac
	case $word in --runs=*) runs=${word#*=} ;; --resume=*) resumed=${word#*=} ;; esac
	previous=$word
done
list_checkpoints() {
	cat "$runs"/*/checkpoints/latest ${resumed:+"$resumed/checkpoints/latest"} 2>/dev/null
	wc -c "$runs"/*/results/* 2>/dev/null # the progress of a grid's attacks
}
checkpoints_at_start=$(list_checkpoints)
stalled_file=$runs/.slurm-$slurm_job.stalled # consecutive attempts without a new checkpoint
stalled=$(cat "$stalled_file" 2>/dev/null)
rm -f "$stalled_file"

# srun returns 1 if the kernel killed any process for lack of memory, even a worker that mp train has replaced. So the task records how
# mp train ended. It forwards signals, because proctrack/cgroup signals only the task.
# shellcheck disable=SC2317 # called by the task
run_task() {
	local result_file=$1 pid code signals=0 seen=-1
	shift
	mp train --resume auto --http none ${CUDA_VISIBLE_DEVICES:+--gpus all} "$@" &
	pid=$!
	trap 'signals=$((signals + 1)); kill -TERM $pid 2>/dev/null' TERM INT HUP USR1 USR2
	while [ "$seen" != "$signals" ]; do # a signal interrupts wait
		seen=$signals
		wait "$pid"
		code=$?
	done
	echo "$code $signals" >"$result_file"
	return "$code"
}
result_file=$(mktemp)
trap 'rm -f "$result_file"' EXIT
trap : TERM # if this script exits before srun, Slurm kills the task while it saves the run

# Only a job step receives the preemption signal. One task owns all GPUs, so they can reach each other directly.
srun --ntasks=1 bash -c "$(declare -f run_task); run_task \"\$@\"" train "$result_file" "$@"
code=$? signals=0
[ ! -s "$result_file" ] || read -r code signals <"$result_file"

case $code in
0 | 64) exit "$code" ;;
85) ;;
*) [ "$signals" != 0 ] || exit "$code" ;; # a run that was stopped but could not save still has its last checkpoint
esac
if ! scontrol show job "$slurm_job" | grep -q JobState=RUNNING; then exit "$code"; fi # cancelled, or requeued already

if [ "$(list_checkpoints)" = "$checkpoints_at_start" ]; then stalled=$((${stalled:-0} + 1)); else stalled=0; fi
if [ $stalled -ge 3 ]; then
	echo "Job $slurm_job is not requeued: $stalled attempts in a row saved no new checkpoint. Fix the cause, then submit it again." >&2
	exit 1
fi
if [ $stalled != 0 ]; then mkdir -p "$runs" && echo $stalled >"$stalled_file" || exit 1; fi
echo "Job $slurm_job is requeued, and resumes from its last checkpoint."
scontrol requeue Incomplete "$slurm_job" || exit 1 # without Incomplete, it would also requeue a job that was cancelled just now
exit 85
