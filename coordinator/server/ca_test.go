package server_test

import (
	"errors"
	"strings"
	"testing"

	"mp/coordinator"
	"mp/coordinator/server"
	"mp/protocol/client"
	"mp/run/job"
)

// If each coordinator generated a secret, they would form separate clusters.
func TestOnlyFirstCoordinatorGeneratesSecret(t *testing.T) {
	c := coordinator.DefaultConfig()
	c.ID, c.Listen = "b", "127.0.0.1:0"
	c.Peers = []coordinator.Peer{{ID: "a", Address: "127.0.0.1:1"}, {ID: "b", Address: "127.0.0.1:2"}, {ID: "c", Address: "127.0.0.1:3"}}
	_, err := server.SetUpCA(t.Context(), &server.CAConfig{
		Coordinator: &c, DataDir: t.TempDir(), Trust: client.Credentials{TLS: client.TLSOn},
	}, nil)
	if !errors.Is(err, job.ErrConfig) || !strings.Contains(err.Error(), "only the first coordinator, a, generates the cluster secret") {
		t.Errorf("the second without a token got %v", err)
	}
}
