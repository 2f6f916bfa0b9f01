package faultcluster

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// fakeDevice is an in-memory TUN device.
type fakeDevice struct {
	sends    chan []byte // closing it closes the device
	received chan []byte
}

func (p fakeDevice) Read(b []byte) (int, error) {
	packet, ok := <-p.sends
	if !ok {
		return 0, io.EOF
	}
	return copy(b, packet), nil
}

func (p fakeDevice) Write(b []byte) (int, error) {
	p.received <- append([]byte(nil), b...)
	return len(b), nil
}

// newTestNetwork returns a network of n hosts with fake devices.
func newTestNetwork(t *testing.T, n int) (*Network, []fakeDevice, []*Host) {
	w := newNetwork(1)
	var ends []fakeDevice
	var hosts []*Host
	for i := range n {
		e := fakeDevice{make(chan []byte), make(chan []byte, 10_000)}
		w.attach(e)
		ends, hosts = append(ends, e), append(hosts, &Host{index: i})
	}
	t.Cleanup(func() {
		for _, e := range ends {
			close(e.sends)
		}
		w.close()
	})
	return w, ends, hosts
}

// tcpSegment builds a segment with a valid checksum, addressed to a host by its index.
func tcpSegment(to, port, payload int) []byte {
	p := make([]byte, 40+payload)
	p[0], p[9], p[16], p[19] = 0x45, 6, 10, byte(to+1)
	binary.BigEndian.PutUint16(p[22:], uint16(port))
	for i := range payload {
		p[40+i] = byte(i * 7)
	}
	binary.BigEndian.PutUint16(p[36:], tcpChecksum(p))
	return p
}

// tcpChecksum computes the TCP checksum of an IPv4 packet from scratch, with the checksum field as
// zero.
func tcpChecksum(p []byte) uint16 {
	var n uint32
	add := func(b []byte) {
		for i := 0; i+1 < len(b); i += 2 {
			n += uint32(binary.BigEndian.Uint16(b[i:]))
		}
	}
	add(p[12:20])
	n += 6 + uint32(len(p)-20)
	add(p[20:36])
	add(p[38:])
	for n > 0xffff {
		n = n&0xffff + n>>16
	}
	return ^uint16(n)
}

func TestLinkDropsPackets(t *testing.T) {
	w, ends, hosts := newTestNetwork(t, 3)
	w.SetLink(hosts[0], hosts[1], Link{Loss: 0.5})
	w.SetOneWay(hosts[2], hosts[0], Link{Loss: 1})
	const n = 2000
	for range n {
		ends[0].sends <- tcpSegment(1, 1, 0)
		ends[0].sends <- tcpSegment(2, 1, 0)
		ends[2].sends <- tcpSegment(0, 1, 0)
	}
	ends[0].sends <- []byte{0x60}             // not IPv4
	ends[0].sends <- tcpSegment(77, 1, 0)     // unknown host
	ends[0].sends <- tcpSegment(2, 1, 4)[:40] // read only after all earlier packets are forwarded
	ends[2].sends <- tcpSegment(0, 1, 4)[:40]
	if got := len(ends[1].received); got < n*4/10 || got > n*6/10 {
		t.Errorf("with 50 %% loss, %d of %d packets arrived", got, n)
	}
	if got := len(ends[2].received); got < n {
		t.Errorf("on a lossless link, %d of %d packets arrived", got, n)
	}
	if got := len(ends[0].received); got != 0 {
		t.Errorf("on a disconnected link, %d packets arrived, want 0", got)
	}
}

func TestSharedRateQueuesPacketsToAllHosts(t *testing.T) {
	w, ends, _ := newTestNetwork(t, 3)
	w.rate = 1e4
	w.ShareRate()
	start := time.Now()
	ends[0].sends <- tcpSegment(1, 1, 460)
	ends[0].sends <- tcpSegment(2, 1, 0)

	<-ends[2].received
	if got, want := time.Since(start), 50*time.Millisecond; got < want {
		t.Errorf("the second packet arrived after %v, want at least the %v of the first", got, want)
	}
	if got := len(<-ends[1].received); got != 500 {
		t.Errorf("the first packet has %d bytes, want 500", got)
	}
}

func TestLinkDelaysPacketsInOrder(t *testing.T) {
	w, ends, hosts := newTestNetwork(t, 2)
	const delay, n, bytes = 30 * time.Millisecond, 20, 1040
	w.SetLink(hosts[0], hosts[1], Link{Delay: delay, Rate: 1e6})
	start := time.Now()
	for i := range n {
		p := tcpSegment(1, 1, bytes-40)
		p[40] = byte(i)
		ends[0].sends <- p
	}
	for i := range n {
		if p := <-ends[1].received; p[40] != byte(i) {
			t.Fatalf("packet %d arrived at position %d", p[40], i)
		}
	}
	if took, least := time.Since(start), delay+n*bytes*time.Microsecond; took < least {
		t.Errorf("%d packets of %d bytes arrived after %s, want at least %s", n, bytes, took, least)
	}
}

func TestBitFlipKeepsChecksumValid(t *testing.T) {
	w, ends, hosts := newTestNetwork(t, 2)
	flips := 0
	w.SetLink(hosts[0], hosts[1], Link{Corrupt: NewBitFlipper(0, 7071, 1, func() { flips++ })})
	for _, c := range []struct {
		port, payload, bits int
	}{{7070, 1460, 0}, {7071, 100, 0}, {7071, 1460, 0}, {7071, 1460, 1}, {7071, 1460, 0}} {
		sent := tcpSegment(1, c.port, c.payload)
		ends[0].sends <- append([]byte(nil), sent...)
		got := <-ends[1].received
		bits := 0
		for i := range got {
			if i == 36 || i == 37 {
				continue // the checksum
			}
			for x := got[i] ^ sent[i]; x != 0; x &= x - 1 {
				bits++
			}
		}
		if bits != c.bits {
			t.Errorf("port %d, %d bytes: %d bits differ, want %d", c.port, c.payload, bits, c.bits)
		}
		if want := tcpChecksum(got); binary.BigEndian.Uint16(got[36:]) != want {
			t.Errorf("port %d, %d bytes: the checksum is %04x, want %04x", c.port, c.payload, got[36:38], want)
		}
	}
	if flips != 1 {
		t.Errorf("got %d flips, want 1", flips)
	}
}

// Uses the kernel's TCP on both sides. The host listens on two ports, and the firewall admits only
// one.
func TestFirewallAdmitsOnePort(t *testing.T) {
	machines, err := NewHosts(1, 100)
	if err != nil {
		t.Skip(err)
	}
	defer machines.Close()
	f := &Cluster{Config: Config{Mbit: 100}, Machines: machines}
	open, err := f.allocateAddress("server", coordinatorPort)
	if err != nil {
		t.Fatal(err)
	}
	h := machines.All["server"]
	for address, reachable := range map[string]bool{open: true, h.address(4222): false} {
		var l net.Listener
		err := runOnThrowawayThread(func() (err error) {
			if err = h.enter(); err == nil {
				l, err = net.Listen("tcp", address)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		timeout := 300 * time.Millisecond
		if reachable {
			timeout = time.Minute
		}
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		conn, err := machines.dial(ctx, address)
		if (err == nil) != reachable {
			t.Errorf("dial %s: %v, want reachable: %t", address, err, reachable)
		}
		if err == nil {
			conn.Close()
		}
	}
}

func TestLinksDefaultToNetworkRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, ends, _ := newTestNetwork(t, 2)
		w.rate = 100e6 / 8
		start := time.Now()
		for range 1000 {
			ends[0].sends <- tcpSegment(1, WorkerPort, 1210)
		}
		for range 1000 {
			<-ends[1].received
		}
		if took := time.Since(start).Round(time.Millisecond); took != 100*time.Millisecond {
			t.Errorf("10 Mbit took %v at 100 Mbit/s", took)
		}
	})
}
