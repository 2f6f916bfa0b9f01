# summary: FARE, fine-tuning of an encoder without labels (Schlarmann et al., 2024)
# source: https://github.com/chs20/RobustVLM
# dataset: ImageNet
# classes: 1000
# published: in the paper only
# cost: 10,000 PFLOP
# differences:
#   - The recipe names no model. The authors start from the ViT-L/14 of OpenAI, whose export supplies the preprocessing.
#   - Two epochs of ImageNet are 20,018 updates, of which 1,401 warm up; the authors have 20,000 and 1,400. Their first
#     update has the peak learning rate, and that of mp has 0.
#   - The attack clips its random start to [0, 1], and leaves a pixel whose gradient is 0. That of the authors clips
#     after the first step, and moves such a pixel as in the step before.
#   - The authors compute in fp32; mp uses bf16 or fp32, by device.
#   - The loss on the validation images selects the best weights; the authors take the last.
#   - The step size follows eps. For FARE at 2/255 as the authors have it, pass --hyperparameters eps=2/255,step_size=1/255.
recipe: fare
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

training-method: fare
