package client

import (
	"fmt"
	"net"
	"os"
	"strings"

	"mp/run/job"
)

// DefaultCoordinator is the default address for both coordinators and their clients.
const DefaultCoordinator = "127.0.0.1:7070"

// ParseAddresses parses a comma-separated list of HOST:PORT addresses.
func ParseAddresses(list string) ([]string, error) {
	var all []string
	for a := range strings.SplitSeq(list, ",") {
		a = strings.TrimSpace(a)
		if host, port, err := net.SplitHostPort(a); err != nil || host == "" || port == "" {
			return nil, fmt.Errorf("%w: invalid coordinator address %q: expected a comma-separated list of HOST:PORT", job.ErrConfig, a)
		}
		all = append(all, a)
	}
	return all, nil
}

// HostName returns this machine's host name for display, or "unknown".
func HostName() string {
	name, err := os.Hostname()
	if err != nil {
		return "unknown"
	}
	return name
}
