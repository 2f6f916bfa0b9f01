# summary: FGSM training from a random start (Wong et al., 2020)
# source: https://github.com/locuslab/fast_adversarial
# dataset: CIFAR-10
# classes: 10
# published: 83.34 clean, 43.21 AutoAttack
# cost: 4 PFLOP
# gpu-batch: 128
# unchecked: The published result is that of the released model, whose number of epochs the repository does not state.
#   With its default of 15, an author reports 79.54 clean and 44.90 under PGD-50; the README has 86.06 and 46.06 for a
#   run of twice the time.
# differences:
#   - The authors compute in fp16 with Apex; mp uses bf16 or fp32, by device.
#   - The authors report the last checkpoint; the best checkpoint of mp is the one with the highest clean validation
#     accuracy.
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
