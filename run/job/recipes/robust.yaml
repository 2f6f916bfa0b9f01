# summary: adversarial training with N-FGSM
# dataset: any
recipe: robust
# The other options follow from the model and the data: `mp train DATA --recipe robust --dry-run` prints them.
# To override one, add it here, as in "epochs: 20".
