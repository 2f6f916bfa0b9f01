# summary: the exact settings of the MiniPlaces course
# dataset: MiniPlaces
recipe: course
# The other options follow from the model and the data: `mp train DATA --recipe course --dry-run` prints them.
# To override one, add it here, as in "epochs: 20".
