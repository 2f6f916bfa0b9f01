// Package bench has the flags and output of `mp bench`. The benchmarks are in internal/bench.
package bench
