// Package nats transports metrics through NATS. A Sink publishes the events of a worker or
// coordinator to JetStream. A Recorder reads them in order and passes them to the sinks of each
// job's run directory. A Follower streams the events of one job. A Server is an embedded NATS
// server for users who do not run their own.
//
// The package owns the stream, the subjects and the payloads, which DESIGN.md documents. It must
// not depend on the training code, and must never delay or fail a run. Start reading at subject.go,
// then sink.go.
//
// To record an event is to pass it to its job's sink, which writes the run directory; jobSinks holds these sinks.
// A position is a sequence number in the NATS stream, and a session is the use of one consumer until an error. A
// Sink queues events. Its publisher, which runs on one goroutine, takes them from the queue, sends them to NATS
// and waits for the acknowledgements.
package nats
