// Package rpc has what the gRPC handlers of packages coordinator and runfiles share: connections to peers, the
// identity of a calling peer or worker, and the status codes of proposals. It must import neither of them.
package rpc
