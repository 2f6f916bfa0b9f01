// Package machineid interprets the machine ID of a worker, which is HOSTNAME/BOOT-ID, or a host name alone.
package machineid

import "strings"

// Node identifies the physical machine. Its pods and containers have different host names, but the same boot ID.
func Node(machine string) string {
	if _, boot, _ := strings.Cut(machine, "/"); boot != "" {
		return boot
	}
	return machine
}
