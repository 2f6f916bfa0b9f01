# summary: SGD or AdamW; any model, from scratch
# dataset: any
recipe: best
# The other options follow from the model and the data: `mp train DATA --recipe best --dry-run` prints them.
# To override one, add it here, as in "epochs: 20".
