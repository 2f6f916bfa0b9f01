package nats

import (
	"strings"

	client "github.com/nats-io/nats.go"
)

// Several clusters may use one server, and each has a job-1. So every event says in a header from which cluster it is. Subjects are the same
// with one cluster and with many, and an event without the header belongs to whoever reads it: earlier versions sent none.
const clusterHeader = "Mp-Cluster"

// WithCluster is a server's URL, or a list of them, for those of one cluster among others that use it: sinks mark their events, and followers
// leave out those of others.
func WithCluster(url, cluster string) string { return url + "#" + cluster }

// IsShared reports whether a URL is from WithCluster.
func IsShared(url string) bool { return strings.Contains(url, "#") }

// splitCluster undoes WithCluster.
func splitCluster(url string) (server, cluster string) {
	server, cluster, _ = strings.Cut(url, "#")
	return server, cluster
}

// isForeign says whether a message is of another cluster than the given one; empty: the server has only one.
func isForeign(h client.Header, cluster string) bool {
	from := h.Get(clusterHeader)
	return cluster != "" && from != "" && from != cluster
}
