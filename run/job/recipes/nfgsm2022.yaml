# summary: N-FGSM, one step from strong noise (de Jorge et al., 2022)
# source: https://github.com/pdejorge/N-FGSM
# dataset: CIFAR-10
# classes: 10
# published: in the paper only
# cost: 8 PFLOP
# gpu-batch: 128
# differences:
#   - Batch norm uses the statistics of a shard, which are those of the whole batch only with --shards 1.
#   - The authors compute in fp32; mp uses bf16 where it is faster, unless you pass --precision fp32.
recipe: nfgsm2022
model: preactresnet18-rawskip
epochs: 30
batch-size: 128

optimizer: sgd
lr: 0.2
momentum: 0.9
nesterov: false
weight-decay: 5e-4
decay-all: true
schedule: triangular
warmup: 15
min-momentum: 0.8

image-size: 32
mean: 0.4914,0.4822,0.4465
std: 0.2471,0.2435,0.2616
augment: flip
pad-crop: 4

adversarial: nfgsm
adv-eps: 8/255
adv-step-size: 8/255
adv-batch-norm: update
adv-watch-images: 0
