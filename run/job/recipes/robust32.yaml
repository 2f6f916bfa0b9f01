# summary: Muon and N-FGSM with smallnet, for a threat of 8/255
# dataset: about 32 px
recipe: robust32
model: smallnet
# The other options follow from the model and the data: `mp train DATA --recipe robust32 --dry-run` prints them.
# To override one, add it here, as in "epochs: 20".
