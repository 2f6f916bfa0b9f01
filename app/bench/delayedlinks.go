package bench

import (
	"context"
	"fmt"
	"time"

	"mp/app/faultcluster"
	"mp/run/job"
)

// delayedLinks are machines on the drills' network, which delays packets without needing the kernel's netem. It limits
// only what a machine sends, which suits rings, and it forwards packets in Go, which suits only slow links.
type delayedLinks struct {
	links
	hosts     *faultcluster.Hosts
	addresses []string // by machine
}

// newDelayedLinks connects the machines with mbit Mbit/s and the delay in each direction. The caller must close the result.
func newDelayedLinks(ctx context.Context, machines int, mbit float64, delay time.Duration) (*delayedLinks, error) {
	hosts, err := faultcluster.NewHosts(0, mbit)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", job.ErrConfig, err)
	}
	hosts.Network.ShareRate()
	l := &delayedLinks{hosts: hosts}
	if err := l.addMachines(ctx, machines, delay); err != nil {
		l.close()
		return nil, fmt.Errorf("%w: delayed links need root, nsenter, and ip of iproute2: %w", job.ErrConfig, err)
	}
	return l, nil
}

func (l *delayedLinks) addMachines(ctx context.Context, machines int, delay time.Duration) error {
	script := linkScript{links: &l.links}
	var added []*faultcluster.Host
	for m := range machines {
		host, err := l.hosts.GetOrCreate(fmt.Sprint("machine", m))
		if err != nil {
			return err
		}
		for _, other := range added {
			l.hosts.Network.SetLink(host, other, faultcluster.Link{Delay: delay})
		}
		added = append(added, host)
		l.namespaces = append(l.namespaces, host.Namespace())
		l.addresses = append(l.addresses, host.IP().String())

		// TCP's timers are not slowed, so without rto_min it would retransmit queued packets, and slow-start after each pause.
		subnet, _ := host.IP().Prefix(24)
		script.run(ctx, m, "ip link set dev %s mtu %d", linkInterface, jumboMTU)
		script.run(ctx, m, "ip route replace %s dev %s congctl cubic rto_min 20s", subnet, linkInterface)
	}
	return script.err
}

// sumSentBytes returns the bytes that all machines have sent.
func (l *delayedLinks) sumSentBytes(ctx context.Context) (sum int64, err error) {
	for m := range l.namespaces {
		sent, err := l.readSentBytes(ctx, m)
		if err != nil {
			return 0, err
		}
		sum += sent
	}
	return sum, nil
}

func (l *delayedLinks) close() { l.hosts.Close() }
