# summary: TeCoA, PGD training of a zero-shot classifier (Mao et al., 2023)
# source: https://github.com/chs20/RobustVLM
# dataset: ImageNet
# classes: 1000
# published: in the paper only
# cost: 9,500 PFLOP
# differences:
#   - The settings are those with which Schlarmann et al. (2024) repeat TeCoA. Their prompt is "This is a photo of a {}".
#   - The recipe names no model. The authors start from the ViT-L/14 of OpenAI, whose export supplies the preprocessing.
#   - Two epochs of ImageNet are 20,018 updates, of which 1,401 warm up; the authors have 20,000 and 1,400. Their first
#     update has the peak learning rate, and that of mp has 0.
#   - The attack clips its random start to [0, 1], and leaves a pixel whose gradient is 0. That of the authors clips
#     after the first step, and moves such a pixel as in the step before.
#   - The authors compute in fp32; mp uses bf16 or fp32, by device.
#   - The step size follows --adv-eps. For TeCoA at 2/255 as the authors have it, add --adv-step-size 1/255.
recipe: tecoa
epochs: 2
batch-size: 128
drop-last: true

optimizer: adamw
lr: 1e-5
weight-decay: 1e-4
decay-all: true
schedule: cosine
warmup: 0.14

image-size: 224
scale: none
interpolation: bicubic
augment: none

adversarial: pgd
adv-eps: 4/255
adv-steps: 10
adv-step-size: 1/255
adv-batch-norm: eval
adv-watch-images: 0
