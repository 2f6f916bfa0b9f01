# summary: PGD training with early stopping (Rice et al., 2020)
# source: https://github.com/locuslab/robust_overfitting
# dataset: CIFAR-10
# classes: 10
# published: 82.92 clean, 53.49 PGD-10
# cost: 250 PFLOP
# gpu-batch: 128
# differences:
#   - mp holds out 1,000 training images and selects the best checkpoint by PGD-10 on them. The authors train on all
#     images and measure PGD-10 on the test set; --adv-watch-images 0 trains on all.
#   - The authors make two more forward passes per batch in training mode, after the attack and on the clean images,
#     which also move the running statistics.
#   - Batch norm uses the statistics of a shard, which are those of the whole batch only with --shards 1.
#   - The authors compute in fp32; mp uses bf16 where it is faster, unless you pass --precision fp32.
recipe: rice2020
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
adv-batch-norm: update
adv-watch-images: 1000
