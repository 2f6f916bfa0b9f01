package cmd

import (
	"slices"
	"strings"
)

// foreignFlag translates flags of other tools: Ultralytics, timm, torchvision, Lightning, transformers, attack
// libraries and the course's program.
type foreignFlag struct {
	theirs string // patterns for path.Match, separated by spaces
	ours   string // flags with their values; empty if there is no counterpart
	note   string // how the counterpart differs, or what to do without one
}

// listForeignFlags returns the rows for a command, in order of precedence. A row applies only if the command has its flag.
func listForeignFlags(commandPath string) []foreignFlag {
	_, name, _ := strings.Cut(commandPath, " ")
	switch name {
	case "train", "submit":
		return slices.Concat(foreignTrainingFlags(), foreignModelFlags(), foreignCommonFlags())
	case "attack":
		return slices.Concat(foreignAttackFlags(), foreignModelFlags(), foreignCommonFlags())
	case "evaluate", "predict", "mistakes", "explain":
		return slices.Concat(foreignModelFlags(), foreignCommonFlags())
	case "export":
		return append(foreignCommonFlags(), foreignFlag{theirs: "format", note: "the extension of the output file selects the format"})
	}
	return foreignCommonFlags()
}

func foreignTrainingFlags() []foreignFlag {
	return []foreignFlag{
		{theirs: "imgsz img img-size input-size train-crop-size crop-size resolution size", ours: "--image-size"},
		{theirs: "val-crop-size", ours: "--val-size"},
		{theirs: "patience early-stopping early-stopping-patience", ours: "--early-stop"},
		{theirs: "max-epochs num-epochs n-epochs num-train-epochs", ours: "--epochs"},
		{theirs: "max-steps max-iters iters iterations", ours: "--epochs", note: "The length of a run is in epochs"},
		{theirs: "time max-time", ours: "--stop-after", note: "It takes a duration, such as 2h"},
		{theirs: "train-batch-size per-device-train-batch-size", ours: "--batch-size", note: "It is the total over all GPUs"},
		{theirs: "validation-batch-size val-batch-size eval-batch-size test-batch-size per-device-eval-batch-size", ours: "--val-batch"},
		{theirs: "grad-accum-steps gradient-accumulation-steps accumulate-grad-batches accumulate nbs", ours: "--shards", note: "It splits --batch-size, which is the images per update"},
		{theirs: "learning-rate lr0 lr-max max-lr", ours: "--lr"},
		{theirs: "lr-base*", ours: "--lr", note: "It is not scaled by the batch size"},
		{theirs: "lr-min eta-min", ours: "--min-lr"},
		{theirs: "lrf", ours: "--min-lr", note: "It is a learning rate, not a factor"},
		{theirs: "opt optim", ours: "--optimizer"},
		{theirs: "opt-betas adam-beta1 adam-beta2", ours: "--betas"},
		{theirs: "wd", ours: "--weight-decay"},
		{theirs: "norm-weight-decay bias-weight-decay", ours: "--decay-all", note: "It applies --weight-decay to norms and biases"},
		{theirs: "sched scheduler lr-schedule lr-scheduler lr-scheduler-type", ours: "--schedule"},
		{theirs: "cos-lr", ours: "--schedule cosine"},
		{theirs: "sched-on-updates", ours: "--schedule-clock step"},
		{theirs: "decay-milestones decay-epochs lr-step-size lr-steps", ours: "--milestones", note: "It lists the epochs for --schedule step"},
		{theirs: "decay-rate lr-gamma gamma", ours: "--step-factor"},
		{theirs: "warmup-epochs lr-warmup-epochs", ours: "--warmup"},
		{theirs: "warmup-steps warmup-ratio", ours: "--warmup", note: "It is in epochs"},
		{theirs: "lr-warmup-decay", ours: "--warmup-lr", note: "It is a learning rate, not a factor"},
		{theirs: "clip-grad-norm max-grad-norm gradient-clip-val grad-clip", ours: "--clip-grad"},
		{theirs: "model-ema model-ema-decay ema-decay", ours: "--ema", note: "It takes the decay, such as 0.999"},
		{theirs: "model-ema-warmup", ours: "--ema-warmup ramp"},
		{theirs: "smoothing label-smoothing-factor", ours: "--label-smoothing"},
		{theirs: "mixup-alpha", ours: "--mixup"},
		{theirs: "cutmix-alpha", ours: "--cutmix"},
		{theirs: "mixup-mode", ours: "--mix-mode"},
		{theirs: "aa auto-augment randaugment ra-magnitude", ours: "--rand-augment", note: "It takes a magnitude from 0 to 10"},
		{theirs: "reprob random-erase erasing", ours: "--erase"},
		{theirs: "remode", ours: "--erase-mode"},
		{theirs: "no-aug no-augment", ours: "--augment none"},
		{theirs: "hflip fliplr", ours: "--flip", note: "It is true or false"},
		{theirs: "hsv-s hsv-v", ours: "--color-jitter"},
		{theirs: "drop-path-rate drop-connect stochastic-depth", ours: "--drop-path"},
		{theirs: "weights initial-checkpoint pretrained-path finetune", ours: "--init", note: "For weights from Hugging Face, use --model OWNER/NAME"},
		{theirs: "checkpoint ckpt ckpt-path resume-from-checkpoint", ours: "--resume", note: "To take only the weights, use --init"},
		{theirs: "start-epoch", ours: "--resume", note: "The checkpoint has the epoch"},
		{theirs: "ignore-mismatched-sizes", ours: "--init-partial"},
		{theirs: "out output output-dir out-dir project save-dir log-dir logdir logging-dir default-root-dir", ours: "--runs"},
		{theirs: "experiment run-name exp-name", ours: "--name"},
		{theirs: "eval-metric metric-for-best-model", ours: "--best-metric"},
		{theirs: "check-val-every-n-epoch val-interval val-check-interval eval-steps eval-strategy evaluation-strategy", ours: "--validate-every", note: "It is in epochs"},
		{theirs: "val-dir validation-dir", ours: "--val-data"},
		{theirs: "train-val-split", ours: "--val-split"},
		{theirs: "log-interval logging-steps log-every-n-steps", ours: "--print-freq"},
		{theirs: "recovery-interval save-steps save-period save-strategy", ours: "--checkpoint-every", note: "It is in steps"},
		{theirs: "checkpoint-hist save-total-limit", ours: "--keep-checkpoints"},
		{theirs: "devices num-gpus nproc-per-node", ours: "--gpus", note: "It takes all, or indices such as 0,1"},
		{theirs: "sync-bn sync-batchnorm", ours: "--shards 1", note: "Batch norm statistics are per shard"},
		{theirs: "use-vit", ours: "--model simplevit"},
		{theirs: "use-resnet18", ours: "--model resnet18 --pretrained"},
		{theirs: "adv adv-train adversarial-training", ours: "--adversarial pgd"},
		{theirs: "a attack", ours: "--adversarial", note: "To attack a trained model, use `mp attack`"},
		{theirs: "eps epsilon", ours: "--adv-eps"},
		{theirs: "alpha step-size pgd-alpha attack-lr", ours: "--adv-step-size", note: "It is the step size of the attack"},
		{theirs: "steps num-steps attack-steps attack-iters", ours: "--adv-steps", note: "The length of a run is --epochs"},
		{theirs: "norm constraint", ours: "--adv-norm"},
		{theirs: "beta", ours: "--adv-beta", note: "AdamW has --betas"},
		{theirs: "random-start", ours: "--adv-init uniform"},
		{theirs: "e evaluate eval test-only", note: "use `mp evaluate`"},
		{theirs: "val do-eval do-train load-best-model-at-end save", note: "a run always trains, validates and keeps its best checkpoint"},
		{theirs: "tensorboard log-wandb wandb* report-to logger", note: "a run writes TensorBoard logs; see `mp help monitoring`"},
		{theirs: "num-nodes nnodes world-size rank local-rank dist-* strategy", note: "see `mp help cluster` for several machines"},
		{theirs: "drop dropout drop-rate drop-block", note: "set the rate in the network that you export; see `mp help own-networks`"},
		{theirs: "loss bce-* jsd-loss", note: "write the loss as a --training-method"},
		{theirs: "deterministic use-deterministic-algorithms", note: "training is always deterministic"},
		{theirs: "exist-ok overwrite-output-dir", note: "every run gets a new directory"},
		{theirs: "cache cache-dataset", note: "images are always cached, in packs"},
		{theirs: "model-ema-steps", note: "the EMA is updated at every step"},
		{theirs: "patience-epochs", note: "there is no plateau schedule; --early-stop ends a run on a plateau"},
		{theirs: "grad-checkpointing gradient-checkpointing", note: "to save memory, raise --shards"},
		{theirs: "vflip flipud degrees translate shear perspective mosaic close-mosaic hsv-h ratio recount aug-* ra-reps ra-sampler", note: "see --augment for the presets"},
		{theirs: "lr-noise* lr-cycle-* lr-k-decay lr-warmup-method cooldown-epochs warmup-momentum warmup-bias-lr warmup-prefix min-epochs"},
		{theirs: "mixup-prob mixup-switch-prob mixup-off-epoch cutmix-minmax color-jitter-prob train-interpolation multi-scale rect"},
		{theirs: "opt-eps opt-kwargs adam-epsilon bn-eps clip-mode model-kwargs model-ema-force-cpu gp no-resume-opt data-seed"},
		{theirs: "fraction limit-* max-train-samples max-eval-samples fast-dev-run save-top-k push-to-hub"},
	}
}

func foreignAttackFlags() []foreignFlag {
	return []foreignFlag{
		{theirs: "epsilon", ours: "--eps"},
		{theirs: "epsilons", ours: "--curve eps", note: "The values are --points"},
		{theirs: "alpha eps-iter eps-step stepsize attack-lr lr", ours: "--step-size"},
		{theirs: "iters iterations n-iter nb-iter max-iter num-steps attack-steps attack-iters n-queries", ours: "--steps"},
		{theirs: "n-restarts num-restarts binary-search-steps", ours: "--restarts"},
		{theirs: "eot-iter", ours: "--eot"},
		{theirs: "threat-model constraint", ours: "--norm"},
		{theirs: "method", ours: "--attack"},
		{theirs: "version", ours: "--attack autoattack"},
		{theirs: "target-class target-label", ours: "--targeted"},
		{theirs: "random-start rand-init", ours: "--attack pgd", note: "It starts at a random point, and bim does not"},
		{theirs: "kappa c decay overshoot rho p-init", note: "it is fixed; see `mp help own-functions` to write a variant"},
	}
}

// foreignModelFlags is for the commands that run a model on images.
func foreignModelFlags() []foreignFlag {
	return []foreignFlag{
		{theirs: "data data-dir data-path data-root dataset dataset-name train-dir source", note: "pass the path of the images as an argument"},
		{theirs: "num-classes n-classes num-labels nc", note: "the classes come from the dataset or the model"},
		{theirs: "j workers num-workers dataloader-* pin-mem pin-memory", note: "the data loader configures itself"},
		{theirs: "vis visualize", note: "`mp explain` draws saliency maps"},
		{theirs: "compile torchcompile torch-compile torchscript conf iou"},
	}
}

func foreignCommonFlags() []foreignFlag {
	return []foreignFlag{
		{theirs: "imgsz img img-size input-size", ours: "--image-size"},
		{theirs: "imgsz img img-size input-size image-size crop-size val-crop-size", ours: "--val-size"},
		{theirs: "val-resize-size resize", ours: "--scale"},
		{theirs: "crop-pct", ours: "--scale", note: "It is in pixels: the size divided by that fraction"},
		{theirs: "batch bs per-device-eval-batch-size", ours: "--batch-size"},
		{theirs: "arch architecture backbone net model-name model-name-or-path", ours: "--model"},
		{theirs: "use-custom-conv", ours: "--conv own"},
		{theirs: "ckpt ckpt-path resume model-path", ours: "--checkpoint"},
		{theirs: "output output-dir out-dir save-dir project results-file", ours: "--out"},
		{theirs: "config cfg", ours: "--job"},
		{theirs: "half fp16", ours: "--precision fp16"},
		{theirs: "bf16", ours: "--precision bf16"},
		{theirs: "tf32", ours: "--precision tf32"},
		{theirs: "amp amp-dtype mixed-precision dtype", ours: "--precision"},
		{theirs: "no-cuda use-cpu", ours: "--device cpu"},
		{theirs: "accelerator cuda gpu", ours: "--device"},
		{theirs: "tta", ours: "--mirror"},
		{theirs: "topk top-k", ours: "--top"},
		{theirs: "n-ex n-examples num-samples limit max-eval-samples", ours: "--images"},
		{theirs: "label-column-name", ours: "--label-column"},
		{theirs: "image-column-name", ours: "--image-column"},
	}
}
