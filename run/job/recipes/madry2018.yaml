# summary: PGD training (Madry et al., 2018)
# source: https://github.com/MadryLab/cifar10_challenge
# dataset: CIFAR-10
# classes: 10
# published: 87.14 clean, 44.04 AutoAttack
# cost: 2,300 PFLOP
# gpu-batch: 128
# differences:
#   - The attack has 7 steps, as in the paper and the released model. The example configuration in the repository has
#     10.
#   - The original network has leaky ReLUs and pooled shortcuts without weights, and standardizes each image by its
#     own mean and deviation. mp uses the usual WRN-34-10 and the statistics of the dataset.
#   - The authors run 80,000 updates and drop the partial batch of each epoch. This recipe keeps it, so 205 epochs are
#     80,155 updates; the milestones fall on the same updates as theirs, 40,001 and 60,001.
#   - Batch norm uses the statistics of a shard, which are those of the whole batch only with --shards 1.
#   - The authors compute in fp32; mp uses bf16 where it is faster, unless you pass --precision fp32.
recipe: madry2018
model: wrn-34-10
epochs: 205
batch-size: 128

optimizer: sgd
lr: 0.1
momentum: 0.9
nesterov: false
weight-decay: 2e-4
decay-all: false
schedule: step
milestones: 102.304,153.455

image-size: 32
mean: 0.4914,0.4822,0.4465
std: 0.2471,0.2435,0.2616
augment: flip
pad-crop: 2

adversarial: pgd
adv-eps: 8/255
adv-steps: 7
adv-step-size: 2/255
adv-batch-norm: update
adv-watch-images: 0
