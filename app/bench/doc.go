// Package bench compares mp with PyTorch and onnxruntime, and measures the coordinator. The embedded
// Python files are the baselines. The package must not import cmd.
//
// A benchmark takes a Host and its options, and returns Rows; start reading at Step. Most measure in
// child processes, `mp bench NAME --measure JSON`, which call MeasureStep, MeasureRing, ServeAttacks or
// ServePredictions. In the rows, "by the clock" is wall-clock time and "by processor time" is CPU time.
package bench
