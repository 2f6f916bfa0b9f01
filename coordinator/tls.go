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

	"mp/coordinator/rpc"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// TLS record types, the first byte of a record.
const (
	tlsHandshake = 0x16
	tlsAlert     = 0x15
)

// protocolVersionAlert is a fatal TLS protocol_version alert.
const protocolVersionAlert = "\x15\x03\x03\x00\x02\x02\x46"

// acceptTLS performs the server's TLS handshake for the mux, which serves all protocols on one
// port. It returns nil if the client was rejected, or connected only to exchange a join token (an
// expiring secret that grants a role) for a certificate from m.signer.
func (m *mux) acceptTLS(ctx context.Context, conn net.Conn) net.Conn {
	remote := conn.RemoteAddr().String()
	first := make([]byte, 1)
	if _, err := io.ReadFull(conn, first); err != nil {
		return nil
	}
	if first[0] != tlsHandshake {
		m.rejections.report(conn, "rejected a connection without TLS")
		if first[0] == http2Preface[0] || first[0] == raftMagic[0] { // an mp client recognizes the alert
			io.WriteString(conn, protocolVersionAlert)
		} else {
			io.WriteString(conn, badRequest+"This is an mp coordinator. It serves gRPC over TLS and requires a client certificate.\n")
		}
		return nil
	}
	secure := tls.Server(&prefixedConn{Conn: conn, first: first}, m.tlsConfig)
	if err := secure.HandshakeContext(ctx); err != nil {
		m.rejections.report(conn, "rejected a connection", "error", err)
		return nil
	}
	if !trust.IsJoin(secure.ConnectionState()) {
		return secure
	}
	p, err := m.signer.Serve(secure)
	switch {
	case errors.Is(err, io.EOF): // the client only probed for TLS
	case err != nil:
		m.rejections.report(conn, "rejected a join request", "error", err)
	default:
		m.log.Info("issued a certificate", "remote", remote, "to", p.String())
	}
	secure.CloseWrite()
	return nil
}

// isCoordinator reports whether the peer of a connection has a coordinator certificate.
func isCoordinator(conn net.Conn) bool {
	secure, ok := conn.(*tls.Conn)
	if !ok {
		return false
	}
	p, err := trust.PeerPrincipal(secure.ConnectionState())
	return err == nil && p.Role == trust.Coordinator
}

// Permissions maps each RPC to the roles that may call it. Coordinators may call every RPC,
// including unlisted ones, so nil means coordinators only.
func Permissions() map[string][]trust.Role {
	readers := []trust.Role{trust.Viewer, trust.Client}
	clients := []trust.Role{trust.Client}
	workers := []trust.Role{trust.Worker}
	uploaders := []trust.Role{trust.Worker, trust.Client}
	return map[string][]trust.Role{
		healthpb.Health_Check_FullMethodName:     trust.Roles(), // liveness checks
		healthpb.Health_List_FullMethodName:      trust.Roles(),
		healthpb.Health_Watch_FullMethodName:     trust.Roles(),
		mppb.Control_Session_FullMethodName:      workers,
		mppb.Images_Pack_FullMethodName:          workers,
		mppb.Control_PutFile_FullMethodName:      uploaders, // the file service checks each file
		mppb.Control_HasFile_FullMethodName:      uploaders,
		mppb.Cluster_Backup_FullMethodName:       nil, // exposes the entire state
		mppb.Cluster_Revoke_FullMethodName:       nil,
		mppb.Cluster_FollowLog_FullMethodName:    nil,
		mppb.Cluster_Tunnel_FullMethodName:       trust.Roles(), // NATS decides who may publish
		mppb.Cluster_Relay_FullMethodName:        readers,       // the destination checks each call
		mppb.Coordinators_Compare_FullMethodName: nil,
		mppb.Coordinators_Join_FullMethodName:    nil,
		mppb.Coordinators_Add_FullMethodName:     nil,
		mppb.Coordinators_Remove_FullMethodName:  nil,
		mppb.Coordinators_List_FullMethodName:    readers,
		mppb.Cluster_Submit_FullMethodName:       clients,
		mppb.Attacks_Attend_FullMethodName:       clients,
		mppb.Cluster_Steer_FullMethodName:        clients,
		mppb.Cluster_Probe_FullMethodName:        clients, // it loads the network
		mppb.Cluster_Jobs_FullMethodName:         readers,
		mppb.Cluster_Show_FullMethodName:         readers,
		mppb.Cluster_Status_FullMethodName:       append(readers, trust.Worker), // to choose a network interface
		mppb.Cluster_Workers_FullMethodName:      append(readers, trust.Worker), // to find other workers that have a pack
		mppb.Cluster_Events_FullMethodName:       readers,
		mppb.Cluster_ListFiles_FullMethodName:    readers,
		mppb.Cluster_GetFile_FullMethodName:      append(readers, trust.Worker), // to resume from a checkpoint
	}
}

// checkRole rejects a call that the role in the caller's certificate does not allow. It also
// rejects any other role's call that carries rpc.NodeKey, the metadata that marks a coordinator's.
func checkRole(ctx context.Context, method string) error {
	role := client.CallerFromContext(ctx).Role
	if role == trust.Coordinator {
		return nil
	}
	name := method[strings.LastIndexByte(method, '/')+1:]
	if !slices.Contains(Permissions()[method], role) {
		return status.Errorf(codes.PermissionDenied,
			"permission denied: %s is not allowed for role %s; use a token or certificate with another role", name, role)
	}
	if md, _ := metadata.FromIncomingContext(ctx); len(md.Get(rpc.NodeKey)) > 0 {
		return status.Error(codes.PermissionDenied, fmt.Sprintf("permission denied: role %s cannot call as a coordinator", role))
	}
	return nil
}
