// Package mppb defines the wire protocol: the only types that cross the network. They are
// documented in mp.proto, from which `make proto` generates the Go files.
package mppb

// Protocol is recorded in backups and sent in a Hello, and does not change: peers compare their versions of mp instead.
// With this value, a coordinator of any release names both versions when it refuses a worker.
const Protocol = 1

// PartBytes is the maximum size of the data field of a FilePart or StatePart, the messages that carry
// one chunk of a file or of a training state.
const PartBytes = 1 << 20

// FileChunkBytes is the chunk size for run files. Progress is measured in chunks, so each must
// arrive quickly even on a slow link.
const FileChunkBytes = PartBytes / 4

// MaxMessageBytes is the maximum size of a gRPC message.
const MaxMessageBytes = 4 << 20

// WindowBytes is the HTTP/2 flow-control window of streams and connections. A fixed window disables
// gRPC's bandwidth estimation, which sends a ping for each received message and would triple the
// cost of heartbeats.
const WindowBytes = 4 << 20
