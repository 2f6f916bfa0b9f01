package worker

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"mp/coordinator"
	"mp/protocol/trust"
	"mp/run/web"
)

// accessTable has the roles that each entry point admits, by port and operation. It does not use the tables
// of the code, so that a change there fails a test.
func accessTable() map[string]map[string]string {
	const (
		coordinators = "coordinator"
		workers      = "coordinator worker"
		clients      = "coordinator client"
		uploaders    = "coordinator worker client"
		readers      = "coordinator client viewer"
		members      = "coordinator worker client viewer"
	)
	routes := map[string]string{
		"/":                                    anyone,
		"/api/":                                readers,
		"POST /api/login":                      readers,
		"POST /api/jobs/{id}/{verb}":           clients,
		"POST /api/logout":                     readers,
		"GET /api/me":                          readers,
		"GET /api/runs":                        readers,
		"GET /api/table":                       readers,
		"GET /api/runs/{name}":                 readers,
		"GET /api/runs/{name}/pictures/{file}": readers,
		"GET /api/runs/{name}/tables/{file}":   readers,
		"GET /api/runs/{name}/stream":          readers,
		"GET /api/runs/{name}/results/{split}": readers,
		"GET /api/runs/{name}/results/{split}/images":       readers,
		"GET /api/runs/{name}/results/{split}/images/{id}":  readers,
		"GET /api/runs/{name}/stored":                       readers,
		"GET /api/runs/{name}/stored/{id}/{sheet}":          readers,
		"GET /api/runs/{name}/stored/{id}/pictures/{index}": readers,
		"GET /api/runs/{name}/attacks":                      readers,
		"GET /api/runs/{name}/results/{split}/attacked":     readers,
		"GET /api/stream":                                   readers,
		loginLink:                                           readers,
	}
	nats := map[string]string{"publish": workers, "subscribe": members}
	return map[string]map[string]string{
		"join":    {"certificate": members, "secret": coordinators},
		"renewal": {"certificate": "worker client viewer"}, // coordinators sign their own
		"raft":    {"handshake": coordinators},
		"coordinator": {
			"/grpc.health.v1.Health/Check": members,
			"/grpc.health.v1.Health/List":  members,
			"/grpc.health.v1.Health/Watch": members,
			"/mp.v1.Attacks/Attend":        clients,
			"/mp.v1.Cluster/Backup":        coordinators,
			"/mp.v1.Cluster/Events":        readers,
			"/mp.v1.Cluster/FollowLog":     coordinators,
			"/mp.v1.Cluster/GetFile":       members,
			"/mp.v1.Cluster/Jobs":          readers,
			"/mp.v1.Cluster/ListFiles":     readers,
			"/mp.v1.Cluster/Probe":         clients,
			"/mp.v1.Cluster/Relay":         readers,
			"/mp.v1.Cluster/Revoke":        coordinators,
			"/mp.v1.Cluster/Show":          readers,
			"/mp.v1.Cluster/Status":        members,
			"/mp.v1.Cluster/Steer":         clients,
			"/mp.v1.Cluster/Submit":        clients,
			"/mp.v1.Cluster/Tunnel":        members,
			"/mp.v1.Cluster/Workers":       members,
			"/mp.v1.Control/HasFile":       uploaders,
			"/mp.v1.Control/PutFile":       uploaders,
			"/mp.v1.Control/Session":       workers,
			"/mp.v1.Coordinators/Add":      coordinators,
			"/mp.v1.Coordinators/Compare":  coordinators,
			"/mp.v1.Coordinators/Join":     coordinators,
			"/mp.v1.Coordinators/List":     readers,
			"/mp.v1.Coordinators/Remove":   coordinators,
			"/mp.v1.Images/Pack":           workers,
		},
		"worker": {
			"/mp.allreduce.Ring/Link": "worker",
			"/mp.v1.Images/Pack":      "worker",
			"/mp.v1.Peer/Fill":        "worker",
			"/mp.v1.Peer/State":       "worker",
		},
		"NATS": nats,
		"page": routes,
		"ui":   routes,
	}
}

const (
	anyone    = "anyone"
	loginLink = "GET /?token="
)

// tokenStates lists the states of a token, with what still works: the token, or a certificate that was issued for it.
func tokenStates() map[string]struct{ token, certificate bool } {
	return map[string]struct{ token, certificate bool }{
		"valid":                        {true, true},
		"expired":                      {false, true},
		"expired with its certificate": {false, false},
		"revoked by name":              {false, false},
		"revoked with all":             {false, false},
		"reissued":                     {true, true},
	}
}

func TestAccessTableIsComplete(t *testing.T) {
	table := accessTable()
	routes := []string{loginLink}
	for _, r := range web.Routes() {
		routes = append(routes, r.Pattern)
	}
	for port, want := range map[string][]string{
		"page": routes, "coordinator": slices.Collect(maps.Keys(coordinator.Permissions())), "worker": slices.Collect(maps.Keys(Permissions())),
	} {
		slices.Sort(want)
		if got := slices.Sorted(maps.Keys(table[port])); !slices.Equal(got, want) {
			t.Errorf("accessTable has these rows for the %s:\n%q, want\n%q", port, got, want)
		}
	}
	protoregistry.GlobalFiles.RangeFiles(func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for m := range service.Methods().Len() {
				name := fmt.Sprintf("/%s/%s", service.FullName(), service.Methods().Get(m).Name())
				if strings.HasPrefix(name, "/mp.") && table["coordinator"][name]+table["worker"][name] == "" {
					t.Errorf("accessTable has no row for %s", name)
				}
			}
		}
		return true
	})
}

func TestAccessOfEveryRoleAndState(t *testing.T) {
	t.Parallel()
	c := startAccessCluster(t)
	for state, works := range tokenStates() {
		for _, role := range trust.Roles() {
			t.Run(fmt.Sprintf("%s/%s", role, state), func(t *testing.T) {
				for port, operations := range accessTable() {
					isValid := works.certificate
					if takesToken := port == "join" || port == "page" || port == "ui"; takesToken {
						isValid = works.token
					}
					for operation, roles := range operations {
						want := roles == anyone || isValid && slices.Contains(strings.Fields(roles), string(role))
						if err := c.try(c.holders[state][role], port, operation); (err == nil) != want {
							t.Errorf("%s, %s: got error %v; want access: %t", port, operation, err, want)
						}
					}
				}
			})
		}
	}
	t.Run("revoking ends what is open", c.testOpenConnections)
}
