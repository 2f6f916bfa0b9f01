# summary: APGD training of a pretrained ConvNeXt (Singh et al., 2023)
# source: https://github.com/nmndeep/revisiting-at
# dataset: ImageNet
# classes: 1000
# published: 72.4 clean, 48.6 AutoAttack (eps 4/255)
# cost: 27,000 PFLOP
# gpu-batch: 80
# unchecked: The repository does not state the number of GPUs, so the batch size assumes eight. Its script is for
#   ConvNeXt-B; the result is that of ConvNeXt-T without a convolutional stem.
#   The script starts from random weights; the README says that the released models start from naturally trained ones,
#   as this recipe does.
# differences:
#   - The convolutional stem of their best models is not built in.
#   - mp keeps the input normalization of the pretrained weights; the authors do not normalize.
#   - The authors also apply weight decay to the weights of layer norms and layer scales, and drop the partial batch
#     of each epoch.
#   - Random crops are not antialiased, and their aspect ratio is uniform instead of log-uniform.
#   - Random erasing fills 2 to 20% of an image with the mean color; timm fills 2 to 33% with noise.
#   - Mixup and CutMix draw one weight per image; timm draws one per batch.
#   - The authors compute in fp16; mp uses bf16 or fp32, by device.
#   - The authors report the last checkpoint; the best checkpoint of mp is the one with the highest clean validation
#     accuracy.
recipe: singh2023
model: timm/convnext_tiny.fb_in1k
epochs: 300
batch-size: 640

optimizer: adamw
lr: 1e-3
betas: 0.9,0.95
weight-decay: 0.05
decay-all: false
schedule: cosine
schedule-clock: interpolated
warmup: 20
warmup-lr: 1e-7
min-lr: 5e-6
ema: 0.9999
ema-warmup: none

image-size: 224
scale: 256
interpolation: bicubic
augment: crop
rand-augment: 9
erase: 0.25
mixup: 0.8
cutmix: 1
label-smoothing: 0.1

adversarial: apgd
adv-eps: 4/255
adv-steps: 2
adv-batch-norm: eval
adv-watch-images: 0
