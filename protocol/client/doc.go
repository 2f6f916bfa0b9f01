// Package client connects workers, coordinators and commands to a cluster. It finds the leader,
// detects dead connections and transfers files. It also has the server-side counterparts: caller
// authentication, stream timeouts and message sanitizing. Start reading at Client.
package client
