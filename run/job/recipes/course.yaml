# summary: the exact settings of the MiniPlaces course
# dataset: MiniPlaces
# differences:
#   - The course resamples a training image up to three times, each time by a random method; mp resamples it once.
recipe: course
# The other options follow from the model and the data: `mp train DATA --recipe course --dry-run` prints them.
# To override one, add it here, as in "epochs: 20".
