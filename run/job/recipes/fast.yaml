# summary: Muon; the shortest time to a given accuracy
# dataset: any
recipe: fast
# The other options follow from the model and the data: `mp train DATA --recipe fast --dry-run` prints them.
# To override one, add it here, as in "epochs: 20".
