# summary: TRADES (Zhang et al., 2019)
# source: https://github.com/yaodongyu/TRADES
# dataset: CIFAR-10
# classes: 10
# published: 84.92 clean, 53.08 AutoAttack (eps 0.031)
# cost: 1,400 PFLOP
# gpu-batch: 128
# differences:
#   - The authors pass the clean batch through the network twice, so it counts twice in the running statistics.
#   - mp clips the random start of the attack to [0, 1]; the authors clip only after the first step.
#   - Batch norm uses the statistics of a shard, which are those of the whole batch only with --shards 1.
#   - The authors compute in fp32; mp uses bf16 where it is faster, unless you pass --precision fp32.
recipe: trades2019
model: wrn-34-10
epochs: 76
batch-size: 128

optimizer: sgd
lr: 0.1
momentum: 0.9
nesterov: false
weight-decay: 2e-4
decay-all: true
schedule: step
milestones: 74 # the authors count epochs from 1, and lower the rate from the 75th

image-size: 32
mean: 0,0,0
std: 1,1,1
augment: flip
pad-crop: 4

adversarial: trades
adv-eps: 0.031
adv-steps: 10
adv-step-size: 0.007
adv-beta: 6
adv-batch-norm: eval
adv-watch-images: 0
