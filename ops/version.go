package ops

// #include "csrc/version.h"
import "C"

// LibtorchVersion returns the version of the loaded libtorch, such as "2.11.0". Its builds for the CPU and for each
// version of CUDA report the same.
func LibtorchVersion() string { return C.GoString(C.mp_libtorch_version()) }
