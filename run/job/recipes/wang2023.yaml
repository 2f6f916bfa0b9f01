# summary: TRADES with generated images; requires --extra-data (Wang et al., 2023)
# source: https://github.com/wzekai99/DM-Improves-AT
# dataset: CIFAR-10
# classes: 10
# published: 91.12 clean, 63.35 AutoAttack (1 million generated images; unchecked)
# cost: 5,600 PFLOP
# gpu-batch: 512
# unchecked: The published result is attributed to the paper and was not checked against it; the repository has only
#   that of 20 million images and longer training, 92.44 and 67.31. It does not state the number of GPUs, so gpu-batch
#   assumes one.
# differences:
#   - An epoch has 96 batches, the last of them partial, where the authors have 98 full ones.
#   - mp samples both sources without replacement across epochs. The authors draw generated images with replacement,
#     and reshuffle the real ones in each epoch.
#   - The authors also apply weight decay to the bias of the last layer.
#   - The authors use a batch norm momentum of 1 in the first update.
#   - mp holds out 1,024 images of its own choice and attacks them with PGD-10. The authors hold out the first 1,024,
#     and use 40 steps on the margin loss.
#   - Batch norm uses the statistics of a shard, which are those of the whole batch only with --shards 1.
#   - The authors compute in fp32; mp uses bf16 where it is faster, unless you pass --precision fp32.
recipe: wang2023
model: dm-wrn-28-10-silu
epochs: 400
batch-size: 512
bn-momentum: 0.01

optimizer: sgd
lr: 0.2
momentum: 0.95
nesterov: true
weight-decay: 5e-4
decay-all: false
schedule: one-cycle
schedule-clock: epoch
warmup: 10
min-momentum: 0.85
ema: 0.995
ema-warmup: copy
ema-stats: copy

image-size: 32
mean: 0.4914,0.4822,0.4465
std: 0.2471,0.2435,0.2616
augment: flip
pad-crop: 4
extra-fraction: 0.7
label-smoothing: 0.1

adversarial: trades
adv-eps: 8/255
adv-steps: 10
adv-step-size: 2/255
adv-init: uniform
adv-beta: 5
adv-batch-norm: train
adv-watch-images: 1024
