// Package reference tests the path from a JPEG to logits, gradients, saliency and the course's attack against Pillow,
// OpenCV and PyTorch. Its images are synthetic and its weights seeded, so it needs none of the files of package shared.
// testdata/reference.py writes the expected values.
package reference
