// Package bench has the flags and output of `mp bench`. The benchmarks are in app/bench.
package bench
