package drill

import (
	"cmp"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"sync"
	"time"
)

// link is what happens to packets from one host to another. Its zero value is a good cable.
type link struct {
	loss  float64       // share of the packets that are lost; 1: cut
	delay time.Duration // of each packet
	rate  float64       // bytes a second, beyond which packets wait and then are lost; 0: no bound
	// touch may change a packet, and returns whether it did: then it is not called again. nil: no packet is changed.
	touch func(packet []byte) bool
}

// network carries IPv4 packets between the hosts that are plugged into it, by the last byte of the address from 1 on. Its methods
// may be called from any goroutine.
type network struct {
	done    chan struct{}
	running sync.WaitGroup

	mu     sync.Mutex // guards what follows
	random *rand.Rand
	ends   []io.ReadWriter
	links  map[[2]int]link
	queues map[[2]int]*packetQueue
	rate   float64        // of links that have none of their own
	open   map[int]uint16 // the only port on which a host accepts connections; a host that is not listed has no firewall
}

// packetQueue holds the packets of a link that are on their way.
type packetQueue struct {
	packets chan delayedPacket
	free    time.Time // when the last packet has left the sender, by the link's rate
}

// delayedPacket is a packet and when it arrives.
type delayedPacket struct {
	packet []byte
	due    time.Time
}

// queueRoom is how many packets wait for a slow link before they are lost.
const queueRoom = 2000

func newNetwork(seed uint64) *network {
	return &network{done: make(chan struct{}), random: rand.New(rand.NewPCG(seed, 1)), links: map[[2]int]link{}, queues: map[[2]int]*packetQueue{}, open: map[int]uint16{}}
}

// plug adds the next host: reading gives the packets that it sends.
func (w *network) plug(end io.ReadWriter) {
	w.mu.Lock()
	from := len(w.ends)
	w.ends = append(w.ends, end)
	w.mu.Unlock()
	w.running.Go(func() {
		room := make([]byte, 1<<16)
		for {
			n, err := end.Read(room)
			if err != nil {
				return
			}
			w.carry(from, room[:n])
		}
	})
}

// set says what happens from now on between two hosts, in both directions.
func (w *network) set(a, b *host, l link) {
	w.setOneWay(a, b, l)
	w.setOneWay(b, a, l)
}

// setOneWay says what happens from now on to packets from one host to another.
func (w *network) setOneWay(from, to *host, l link) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.links[[2]int{from.index, to.index}] = l
}

// firewall drops every packet to a host except those of its own TCP connections, and of connections to one port.
func (w *network) firewall(h *host, port uint16) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.open[h.index] = port
}

const protocolTCP = 6

// admitted reports whether a packet is TCP, and not a connection request for another port.
func admitted(packet []byte, port uint16) bool {
	const syn, ack = 0x02, 0x10
	ip := int(packet[0]&15) * 4
	if packet[9] != protocolTCP || len(packet) < ip+20 {
		return false
	}
	return packet[ip+13]&(syn|ack) != syn || binary.BigEndian.Uint16(packet[ip+2:]) == port
}

// carry takes a packet to the host that it is for, or not. The packet is the caller's afterwards.
func (w *network) carry(from int, packet []byte) {
	if len(packet) < 20 || packet[0]>>4 != 4 {
		return // IPv6 looks for routers
	}
	to := int(packet[19]) - 1
	w.mu.Lock()
	defer w.mu.Unlock()
	if to < 0 || to >= len(w.ends) || to == from {
		return
	}
	if port, firewall := w.open[to]; firewall && !admitted(packet, port) {
		return
	}
	key := [2]int{from, to}
	l := w.links[key]
	if l.loss > 0 && w.random.Float64() < l.loss {
		return
	}
	if l.touch != nil && l.touch(packet) {
		l.touch = nil
		w.links[key] = l
	}
	l.rate = cmp.Or(l.rate, w.rate)
	way := w.queues[key]
	if way == nil && l.delay == 0 && l.rate == 0 {
		_, _ = w.ends[to].Write(packet) // a host that takes nothing loses it
		return
	}
	if way == nil {
		way = &packetQueue{packets: make(chan delayedPacket, queueRoom)}
		w.queues[key] = way
		w.running.Go(func() { w.deliver(way, w.ends[to]) })
	}
	now := time.Now()
	if way.free.Before(now) {
		way.free = now
	}
	if l.rate > 0 {
		way.free = way.free.Add(time.Duration(float64(len(packet)) / l.rate * float64(time.Second)))
	}
	select {
	case way.packets <- delayedPacket{append([]byte(nil), packet...), way.free.Add(l.delay)}:
	default:
	}
}

// deliver hands over the packets of a queue, each when it is due.
func (w *network) deliver(way *packetQueue, end io.Writer) {
	for {
		select {
		case p := <-way.packets:
			if wait := time.Until(p.due); wait > 0 {
				select {
				case <-time.After(wait):
				case <-w.done:
					return
				}
			}
			_, _ = end.Write(p.packet)
		case <-w.done:
			return
		}
	}
}

// close ends everything; the ends are closed already.
func (w *network) close() {
	close(w.done)
	w.running.Wait()
}

// flip returns what changes one bit in the middle of the next full TCP segment from or to a port after some, and its checksum so that
// TCP does not see it: as faulty memory on the way does. told hears that it happened.
func flip(fromPort, toPort uint16, after int, told func()) func([]byte) bool {
	return func(packet []byte) bool {
		const full = 1200
		ip := int(packet[0]&15) * 4
		if packet[9] != protocolTCP || len(packet) < max(full, ip+20) {
			return false
		}
		t := packet[ip:]
		source, target := binary.BigEndian.Uint16(t), binary.BigEndian.Uint16(t[2:])
		if fromPort != 0 && source != fromPort || toPort != 0 && target != toPort {
			return false
		}
		if after--; after >= 0 {
			return false
		}
		at := len(t) / 2 &^ 1
		word := t[at : at+2]
		before := binary.BigEndian.Uint16(word)
		binary.BigEndian.PutUint16(word, before^0x0400)
		binary.BigEndian.PutUint16(t[16:], resummed(binary.BigEndian.Uint16(t[16:]), before, before^0x0400))
		told()
		return true
	}
}

// resummed is a TCP checksum after one word of what it covers has changed (RFC 1624).
func resummed(sum, before, after uint16) uint16 {
	n := uint32(^sum) + uint32(^before) + uint32(after)
	n = n&0xffff + n>>16
	n = n&0xffff + n>>16
	return ^uint16(n)
}
