# summary: AdamW; requires pretrained weights
# dataset: any
recipe: finetune
# The other options follow from the model and the data: `mp train DATA --recipe finetune --dry-run` prints them.
# To override one, add it here, as in "epochs: 20".
