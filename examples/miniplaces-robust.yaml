# A MiniPlaces classifier that is robust at 2/255; see docs/benchmarks.md, which also shows how to draw sample.txt.
recipe: fast
model: scenenet
epochs: 20
image-size: 64:0-17,96:18-
store-size: 128
val-size: 128
crop-scale: 0.5
color-jitter: 0.05
label-smoothing: 0.2
adversarial: nfgsm
adv-eps: 2.25/255
adv-start: 9
adv-watch-images: 2000
validate-every: 20
precision: bf16
shards: 2
threads: 1
stages:
  - name: first
  - name: longer # raises the learning rate again
    epochs: 26
attacks:
  - stage: longer
    attack: fast
    eps: 2/255
    weights: last
    image-list: sample.txt
