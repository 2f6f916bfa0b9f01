package nats

import (
	"strings"

	client "github.com/nats-io/nats.go"
)

// clusterHeader identifies the mp cluster that published an event. Several clusters may share a
// server, and their job names collide. Using a header keeps the subjects the same for one cluster
// and for many. Readers accept events without it, because earlier versions did not send it.
const clusterHeader = "Mp-Cluster"

// WithCluster appends a cluster ID to a server URL or a list of URLs. Sinks then tag their events
// with the ID, and readers such as `mp watch` skip the events of other clusters.
func WithCluster(url, cluster string) string { return url + "#" + cluster }

// IsShared reports whether url has a cluster ID from WithCluster.
func IsShared(url string) bool { return strings.Contains(url, "#") }

// splitCluster is the inverse of WithCluster.
func splitCluster(url string) (server, cluster string) {
	server, cluster, _ = strings.Cut(url, "#")
	return server, cluster
}

// isFromOtherCluster reports whether a message was published by a different cluster. An empty
// cluster means that the server is not shared.
func isFromOtherCluster(h client.Header, cluster string) bool {
	from := h.Get(clusterHeader)
	return cluster != "" && from != "" && from != cluster
}
