# summary: Gaussian noise for randomized smoothing (Cohen et al., 2019)
# source: https://github.com/locuslab/smoothing
# dataset: CIFAR-10
# classes: 10
# published: 60, 43 and 27 certified at l2 radius 0.25, 0.5 and 0.75
# cost: 7 PFLOP
# gpu-batch: 400
# differences:
#   - The authors report the last checkpoint; mp does too, unless the dataset has a validation split.
#   - Batch norm uses the statistics of a shard, which are those of the whole batch only with --shards 1.
#   - The authors compute in fp32; mp uses bf16 where it is faster, unless you pass --precision fp32.
recipe: cohen2019
model: resnet110
epochs: 90
batch-size: 400

optimizer: sgd
lr: 0.1
momentum: 0.9
nesterov: false
weight-decay: 1e-4
decay-all: true
schedule: step
milestones: 30,60

image-size: 32
mean: 0.4914,0.4822,0.4465
std: 0.2023,0.1994,0.201
augment: flip
pad-crop: 4
noise: 0.25
