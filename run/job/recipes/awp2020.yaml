# summary: PGD training with adversarial weight perturbation (Wu et al., 2020)
# source: https://github.com/csdongxian/AWP
# dataset: CIFAR-10
# classes: 10
# published: 81.18 clean, 55.39 PGD-20
# cost: 290 PFLOP
# gpu-batch: 128
# differences:
#   - mp holds out 1,000 training images and selects the best checkpoint by PGD-10 on them. The authors train on all
#     images and measure PGD-20 on the test set; --adv-watch-images 0 trains on all.
#   - The authors compute weight decay from the perturbed weights, mp from the unperturbed ones.
#   - With several shards, each has its own weight perturbation.
#   - The authors make two more forward passes per batch in training mode, after the attack and on the clean images,
#     which also move the running statistics.
#   - Batch norm uses the statistics of a shard, which are those of the whole batch only with --shards 1.
#   - The authors compute in fp32; mp uses bf16 where it is faster, unless you pass --precision fp32.
recipe: awp2020
model: preactresnet18
epochs: 200
batch-size: 128

optimizer: sgd
lr: 0.1
momentum: 0.9
nesterov: false
weight-decay: 5e-4
decay-all: true
schedule: step
milestones: 100,150
schedule-clock: ahead

image-size: 32
mean: 0.4914,0.4822,0.4465
std: 0.2471,0.2435,0.2616
augment: flip
pad-crop: 4
pad-mode: reflect

adversarial: pgd
adv-eps: 8/255
adv-steps: 10
adv-step-size: 2/255
adv-awp: 0.01
adv-batch-norm: update
adv-watch-images: 1000
