# A robust CIFAR-10 classifier for 1 PFLOP per seed; see docs/recipes.md.
recipe: robust32
model: smallnet-silu
epochs: 20
image-size: 16:0-7,24:8-10,32:11-
adv-start: 1
adv-warmup: 1
adv-eps: 8/255
adv-watch-images: 0 # as measured; these settings do not collapse
label-smoothing: 0.25
pad-crop: 2
val-split: 4%
shards: 1
threads: 1
grid:
  seed: [0, 1, 2]
stages:
  - name: first
  - name: tuned # replaces the last two epochs
    from-epoch: 18
    adversarial: pgd
    adv-steps: 2
    adv-step-size: 6/255
attacks:
  - stage: tuned
    attack: fast
    eps: training
    weights: last
    split: test
    images: 5000
