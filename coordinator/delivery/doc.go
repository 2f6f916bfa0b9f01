// Package delivery works off the replicated queue of deliveries, membership.State.Deliveries, on the leader. It decides
// when to attempt a delivery, and records the outcome. Its callers do the transfers. Start reading at Queue.
package delivery
