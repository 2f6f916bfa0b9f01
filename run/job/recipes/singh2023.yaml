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
#   - Validation resizes as the pretrained model specifies. With another --model, --scale 256 matches the authors.
#   - The authors also apply weight decay to the weights of layer norms and layer scales.
#   - Training photos whose short side exceeds 512 pixels are shrunk to that and stored as JPEG again; --store whole
#     --store-size 1024 raises the cap.
#   - If the job has packs of squares, crops come from the center square and are not antialiased. See
#     `mp help datasets` for when that happens.
#   - The noise of random erasing has the mean and deviation of the input normalization, and is rounded to 8-bit
#     values and clipped; that of the authors has mean 0 and deviation 1, for pixels from 0 to 1.
#   - Mixup and CutMix draw once per shard, which equals a batch of one of their GPUs only with --shards 8.
#   - The color operations of RandAugment are within two levels of those of timm. Its geometric ones blend the edge of
#     the image with the fill color, and use the bicubic filter of OpenCV instead of that of Pillow. The fill color
#     is the mean of ImageNet, and black for the authors.
#   - The authors compute in fp16; mp uses bf16 or fp32, by device.
recipe: singh2023
model: timm/convnext_tiny.fb_in1k
epochs: 300
batch-size: 640
drop-last: true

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
erase-mode: noise
mixup: 0.8
cutmix: 1
mix-mode: shard
label-smoothing: 0.1

adversarial: apgd
adv-eps: 4/255
adv-steps: 2
adv-batch-norm: eval
adv-watch-images: 0
