# summary: PGD training on ImageNet (Salman et al., 2020)
# source: https://github.com/MadryLab/robustness
# dataset: ImageNet
# classes: 1000
# published: 64.02 clean, 34.96 AutoAttack (eps 4/255)
# cost: 9,500 PFLOP
# gpu-batch: 128
# unchecked: The milestones and the step size are attributed to the paper and were not checked against it. An author
#   reports the 90 epochs, 3 steps and batches of 512 on four V100 GPUs, which take six days.
# differences:
#   - Lighting noise is rounded to 8-bit values and clipped; the authors add it to floating-point pixels.
#   - Batch norm uses the statistics of a shard, which equal those of one of their GPUs only with --shards 4.
#   - Training photos whose short side exceeds 512 pixels are shrunk to that and stored as JPEG again; --store whole
#     --store-size 1024 raises the cap.
#   - If the job has packs of squares, crops come from the center square and are not antialiased. See
#     `mp help datasets` for when that happens.
#   - mp holds out 1,000 training images and selects the best checkpoint by PGD-10 on them. The authors train on all
#     images and measure their attack on the validation set; --adv-watch-images 0 trains on all.
#   - The authors compute in fp32; mp uses bf16 where it is faster, unless you pass --precision fp32.
recipe: salman2020
model: resnet50
epochs: 90
batch-size: 512

optimizer: sgd
lr: 0.1
momentum: 0.9
nesterov: false
weight-decay: 1e-4
decay-all: true
schedule: step
milestones: 30,60

image-size: 224
scale: 256
mean: 0.485,0.456,0.406
std: 0.229,0.224,0.225
augment: crop
color-jitter: 0.1
lighting: 0.05

adversarial: pgd
adv-eps: 4/255
adv-steps: 3
adv-step-size: 8/765 # two thirds of eps
adv-init: none
adv-keep: best
adv-batch-norm: eval
adv-watch-images: 1000
