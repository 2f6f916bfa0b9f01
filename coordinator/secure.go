package coordinator

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// The first byte of what somebody says in TLS: a handshake, or that it is over before it began.
const (
	tlsHandshake = 0x16
	tlsAlert     = 0x15
)

// noProtocol is the alert of TLS that says so.
const noProtocol = "\x15\x03\x03\x00\x02\x02\x46"

// secure makes TLS of a connection. It returns nil when nothing is left to do with it: the other side is refused, or came to
// exchange a token.
func (d *mux) secure(ctx context.Context, conn net.Conn) net.Conn {
	remote := conn.RemoteAddr().String()
	first := make([]byte, 1)
	if _, err := io.ReadFull(conn, first); err != nil {
		return nil
	}
	if first[0] != tlsHandshake {
		d.refused.tell(conn, "rejected a connection without TLS")
		if first[0] == http2Preface[0] || first[0] == raftMagic[0] { // one of ours, which takes this for what it is
			io.WriteString(conn, noProtocol)
		} else {
			io.WriteString(conn, badRequest+"This is an mp coordinator. It serves gRPC over TLS and requires a client certificate.\n")
		}
		return nil
	}
	secure := tls.Server(&prefixed{Conn: conn, first: first}, d.trust)
	if err := secure.HandshakeContext(ctx); err != nil {
		d.refused.tell(conn, "rejected a connection", "error", err)
		return nil
	}
	if !trust.Joining(secure.ConnectionState()) {
		return secure
	}
	p, err := d.signer.Serve(secure)
	switch {
	case errors.Is(err, io.EOF): // it wanted to know whether TLS is spoken
	case err != nil:
		d.refused.tell(conn, "rejected a join request", "error", err)
	default:
		d.log.Info("issued a certificate", "remote", remote, "to", p.String())
	}
	secure.CloseWrite()
	return nil
}

// isCoordinator says whether the other side of a connection through the mux has a coordinator's certificate.
func isCoordinator(conn net.Conn) bool {
	secure, ok := conn.(*tls.Conn)
	if !ok {
		return false
	}
	p, err := trust.PeerOf(secure.ConnectionState())
	return err == nil && p.Role == trust.Coordinator
}

// Permissions say which roles may make a call; a coordinator may make every one. A call that is not here, nobody else may.
func Permissions() map[string][]trust.Role {
	look := []trust.Role{trust.Viewer, trust.Client}
	change := []trust.Role{trust.Client}
	compute := []trust.Role{trust.Worker}
	bring := []trust.Role{trust.Worker, trust.Client}
	return map[string][]trust.Role{
		healthpb.Health_Check_FullMethodName:     trust.Roles(), // whether it lives
		healthpb.Health_List_FullMethodName:      trust.Roles(),
		healthpb.Health_Watch_FullMethodName:     trust.Roles(),
		mppb.Control_Session_FullMethodName:      compute,
		mppb.Images_Pack_FullMethodName:          compute,
		mppb.Control_PutFile_FullMethodName:      bring, // which of them: see mayPut
		mppb.Control_HasFile_FullMethodName:      bring,
		mppb.Cluster_Backup_FullMethodName:       nil, // it is everything
		mppb.Cluster_Revoke_FullMethodName:       nil,
		mppb.Cluster_FollowLog_FullMethodName:    nil,
		mppb.Cluster_Tunnel_FullMethodName:       trust.Roles(), // NATS decides who may publish
		mppb.Coordinators_Compare_FullMethodName: nil,
		mppb.Coordinators_Join_FullMethodName:    nil,
		mppb.Coordinators_Add_FullMethodName:     nil,
		mppb.Coordinators_Remove_FullMethodName:  nil,
		mppb.Coordinators_List_FullMethodName:    look,
		mppb.Cluster_Submit_FullMethodName:       change,
		mppb.Attacks_Attend_FullMethodName:       change,
		mppb.Cluster_Steer_FullMethodName:        change,
		mppb.Cluster_Probe_FullMethodName:        change, // it loads the network
		mppb.Cluster_Jobs_FullMethodName:         look,
		mppb.Cluster_Show_FullMethodName:         look,
		mppb.Cluster_Status_FullMethodName:       append(look, trust.Worker), // to choose an interface
		mppb.Cluster_Workers_FullMethodName:      append(look, trust.Worker), // to take images from
		mppb.Cluster_Events_FullMethodName:       look,
		mppb.Cluster_ListFiles_FullMethodName:    look,
		mppb.Cluster_GetFile_FullMethodName:      append(look, trust.Worker), // a checkpoint to go on from
	}
}

// permit refuses a call that the caller's certificate is not for.
func permit(ctx context.Context, method string) error {
	role := client.CallerOf(ctx).Role
	if role == trust.Coordinator {
		return nil
	}
	name := method[strings.LastIndexByte(method, '/')+1:]
	if !slices.Contains(Permissions()[method], role) {
		return status.Errorf(codes.PermissionDenied, "permission denied: %s is not allowed for role %s; use a token or certificate with another role", name, role)
	}
	if md, _ := metadata.FromIncomingContext(ctx); len(md.Get(nodeKey)) > 0 {
		return status.Error(codes.PermissionDenied, fmt.Sprintf("permission denied: role %s cannot call as a coordinator", role))
	}
	return nil
}
