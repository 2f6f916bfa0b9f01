// Package bench implements `mp bench`, which compares mp with PyTorch and onnxruntime, and measures the
// coordinator. The embedded Python files are the baselines.
package bench
