# summary: MART (Wang et al., 2020)
# source: https://github.com/YisenWang/MART
# dataset: CIFAR-10
# classes: 10
# published: in the paper only
# cost: 170 PFLOP
# gpu-batch: 128
# differences:
#   - mp holds out 1,000 training images and selects the best checkpoint by PGD-10 on them. The authors train on all
#     images and measure PGD-20 on the test set; --adv-watch-images 0 trains on all.
#   - mp clips the random start of the attack to [0, 1]; the authors clip only after the first step.
#   - Batch norm uses the statistics of a shard, which are those of the whole batch only with --shards 1.
#   - The authors compute in fp32; mp uses bf16 where it is faster, unless you pass --precision fp32.
recipe: mart2020
model: cifar-resnet18
epochs: 120
batch-size: 128

optimizer: sgd
lr: 0.01
momentum: 0.9
nesterov: false
weight-decay: 3.5e-3
decay-all: true
schedule: step
milestones: 74,89,99 # the authors count epochs from 1

image-size: 32
mean: 0,0,0
std: 1,1,1
augment: flip
pad-crop: 4

adversarial: mart
adv-eps: 0.031
adv-steps: 10
adv-step-size: 0.007
adv-beta: 5
adv-batch-norm: eval
adv-watch-images: 1000
