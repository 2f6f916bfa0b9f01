# summary: FGSM training from a random start (Wong et al., 2020)
# source: https://github.com/locuslab/fast_adversarial
# dataset: CIFAR-10
# classes: 10
# published: 79.54 clean, 44.90 PGD-50
# cost: 4 PFLOP
# gpu-batch: 128
# unchecked: The result is that of an author's run with the script's defaults, reported in the repository's tracker.
#   The released model has 83.34 clean and 43.21 under AutoAttack. Its file name gives 30 epochs, which --epochs 30
#   selects; the repository does not state its settings.
# differences:
#   - Batch norm uses the statistics of a shard, which are those of the whole batch only with --shards 1.
#   - The authors compute in fp16 with Apex, without fp32 master weights; mp uses bf16 or fp32, by device, and keeps
#     the weights in fp32.
recipe: wong2020
model: preactresnet18-rawskip
epochs: 15
batch-size: 128

optimizer: sgd
lr: 0.2
momentum: 0.9
nesterov: false
weight-decay: 5e-4
decay-all: true
schedule: triangular
warmup: 7.5
min-momentum: 0.8

image-size: 32
mean: 0.4914,0.4822,0.4465
std: 0.2471,0.2435,0.2616
augment: flip
pad-crop: 4

adversarial: fgsm-rs
adv-eps: 8/255
adv-step-size: 10/255
adv-batch-norm: update
adv-watch-images: 0
