# What narrow sums and --adv-ahead cost in accuracy, on the datasets of sumdatasets.py; see docs/benchmarks.md.
recipe: salman2020
model: resnet8
image-size: 16
scale: none
augment: flip
color-jitter: 0
lighting: 0
schedule: cosine
threads: 1
grid:
  seed: [0, 1, 2]
stages:
  - name: clean
    adversarial: none
    batch-size: 128
    shards: 1
    epochs: 3
    lr: 0.2
    warmup: 0.3
  - name: robust
    init: clean
    epochs: 1
    warmup: 0.1
    adv-eps: 4/255
    adv-steps: 2
    adv-step-size: 3/255
    adv-keep: last
    adv-watch-images: 0
    update:
      - {name: sgd, lr: 0.2}
      - {name: adamw, optimizer: adamw, lr: 0.005, weight-decay: 0.05}
    sum:
      - {name: bits32, shards: 64}
      - {name: bits8, shards: 64, sum-bits: 8, adv-ahead: true}
      - {name: bits6, shards: 64, sum-bits: 6, adv-ahead: true}
      - {name: single, shards: 1}
attacks:
  - {stage: robust, attack: pgd, norm: linf, eps: 4/255, steps: 10, step-size: 1/255, images: 5000, weights: last}
