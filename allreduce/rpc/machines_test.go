package rpc

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"mp/protocol/trust"
)

// uplink simulates the limited outgoing bandwidth of a machine.
type uplink struct {
	rate float64 // bytes per second
	sent atomic.Int64

	mu        sync.Mutex
	busyUntil time.Time // when all earlier writes will have been transmitted
}

// uplinkBuffer simulates a send buffer: a writer may be this late without losing bandwidth.
const uplinkBuffer = 20 * time.Millisecond

type throttledConn struct {
	net.Conn
	*uplink
}

func (c throttledConn) Write(b []byte) (int, error) {
	c.sent.Add(int64(len(b)))
	c.mu.Lock()
	if earliest := time.Now().Add(-uplinkBuffer); c.busyUntil.Before(earliest) {
		c.busyUntil = earliest
	}
	c.busyUntil = c.busyUntil.Add(time.Duration(float64(len(b)) / c.rate * 1e9))
	done := c.busyUntil
	c.mu.Unlock()
	time.Sleep(time.Until(done))
	return c.Conn.Write(b)
}

// BenchmarkMachines sums 8 MB over a 200 Mb/s network, which makes the network the bottleneck. It
// compares the machine-aware plan with a flat ring.
func BenchmarkMachines(b *testing.B) {
	for _, machines := range []string{"aabb", "aaaabbbb", "aabbccdd"} {
		for _, machineAware := range []bool{false, true} {
			b.Run(fmt.Sprint(machines, map[bool]string{false: "/flat", true: "/machine-aware"}[machineAware]), func(b *testing.B) {
				var s []*testNode
				uplinks, machineOf := map[string]*uplink{}, map[string]string{}
				for i := range machines {
					s = append(s, newNode(b, machines[i:i+1]))
					machineOf[s[i].Address] = s[i].Machine
					uplinks[s[i].Machine] = &uplink{rate: 25e6}
				}
				g := make([]*group, len(s))
				for r, m := range formGroupWith(b, s, func(from *testNode, c *Config) {
					c.Dial = func(ctx context.Context, address string) (net.Conn, error) {
						conn, err := trust.DialTCP(ctx, address)
						if err != nil || machineOf[address] == from.Machine {
							return conn, err
						}
						return throttledConn{conn, uplinks[from.Machine]}, nil
					}
				}) {
					g[r] = m.(*group)
					if !machineAware {
						g[r].plan.Starts = nil
						for i := range s {
							g[r].plan.Starts = append(g[r].plan.Starts, i)
						}
					}
				}
				v := make([][]int32, len(s))
				for r := range v {
					v[r] = make([]int32, 2<<20)
				}
				for b.Loop() {
					var wg sync.WaitGroup
					for r := range g {
						wg.Go(func() {
							if err := g[r].Sum(context.Background(), v[r]); err != nil {
								b.Error(err)
							}
						})
					}
					wg.Wait()
				}
				b.ReportMetric(float64(uplinks["a"].sent.Load())/float64(b.N)/(8<<20), "vectors-sent/op")
			})
		}
	}
}
