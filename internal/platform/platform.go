// Package platform identifies the processor and the libtorch that mp runs on. It imports nothing of this module.
package platform

import (
	"runtime"
	"strings"
)

// TorchVersion is the version of libtorch that mp is built and benchmarked with.
const TorchVersion = "2.11.0"

// ParseCPUInfo returns the model name and feature flags of the first processor in the text of
// /proc/cpuinfo.
func ParseCPUInfo(text string) (model string, flags []string) {
	model = runtime.GOARCH
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(line, ":")
		switch value = strings.TrimSpace(value); strings.TrimSpace(key) {
		case "model name":
			model = value
		case "flags":
			return model, strings.Fields(value)
		}
	}
	return model, nil
}
