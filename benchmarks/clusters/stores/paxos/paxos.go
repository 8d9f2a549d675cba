package main

import (
	"sort"
	"time"
)

// A Ballot is a round times 16, plus the rank of its proposer.
type Ballot int

// A Slot has the value that was last accepted at a position of the log. An empty command changes nothing.
type Slot struct {
	Ballot  Ballot
	Command Command
}

// A Record has a promise, or slots from position First on. Chosen slots are known to be final.
type Record struct {
	Promise Ballot
	First   int
	Slots   []Slot
	Chosen  int
}

// A Message has the type prepare, promise, accept, accepted, reject or forward.
type Message struct {
	Type    string
	From    string
	Ballot  Ballot
	First   int      `json:",omitempty"`
	Slots   []Slot   `json:",omitempty"`
	Chosen  int      `json:",omitempty"`
	End     int      `json:",omitempty"`
	Command *Command `json:",omitempty"`
}

// Node is a proposer, an acceptor and a learner of Multi-Paxos.
type Node struct {
	host          Host
	name, mistake string
	peers         []string
	heartbeat     time.Duration

	promise Ballot
	log     []Slot
	current int // The slots below this one are chosen, or were accepted under `promise`.
	store   Store

	ballot   Ballot // That of its own campaign or leadership, or 0.
	leader   string
	promised map[string]bool
	reported []Slot
	accepted map[string]int // The end of the slots that each peer has under `ballot`.
	sent     map[string]int
	requests []*Request
}

func NewNode(host Host, name string, peers []string, mistake string, beat time.Duration, records []Record) *Node {
	n := &Node{host: host, name: name, peers: peers, mistake: mistake, heartbeat: beat}
	n.store.Values = map[string]string{}
	chosen := 0
	for _, r := range records {
		n.promise = higher(n.promise, decide(n, "promise_not_saved", r.Promise, 0))
		for offset, slot := range r.Slots {
			n.promise = higher(n.promise, slot.Ballot)
			slot.Ballot = decide(n, "ballot_not_saved", slot.Ballot, 0)
			n.log = put(n.log, r.First+offset, slot)
		}
		chosen = higher(chosen, r.Chosen)
	}
	n.applyUpTo(chosen)
	host.Logf("started with %d slots", len(n.log))
	n.awaitLeader()
	return n
}

func higher[T ~int](a, b T) T {
	if a > b {
		return a
	}
	return b
}

func lower(a, b int) int { return a + b - higher(a, b) }

func put(log []Slot, position int, slot Slot) []Slot {
	for len(log) <= position {
		log = append(log, Slot{})
	}
	log[position] = slot
	return log
}

func (n *Node) leads() bool { return n.leader == n.name }

func (n *Node) isMajority(others int) bool { return 2*(others+1) > len(n.peers)+1 }

func (n *Node) awaitLeader() { n.host.SetTimer(3*n.heartbeat + n.host.Random(3*n.heartbeat)) }

func (n *Node) send(to string, m Message) {
	m.From = n.name
	n.host.Send(to, m)
}

func (n *Node) save(r Record) {
	r.Chosen = n.store.Index
	n.host.Write(r)
	n.host.Sync()
}

func (n *Node) promiseTo(ballot Ballot) {
	if ballot > n.promise {
		n.promise, n.current, n.ballot, n.leader = ballot, n.store.Index, 0, ""
		n.save(Record{Promise: ballot})
	}
}

func (n *Node) OnTimer() {
	if n.leads() {
		n.replicate()
		return
	}
	rank := 0
	for _, peer := range n.peers {
		if peer < n.name {
			rank++
		}
	}
	n.promiseTo((n.promise/16+1)*16 + Ballot(rank))
	n.ballot, n.promised, n.reported = n.promise, map[string]bool{}, append([]Slot{}, n.log...)
	for _, peer := range n.peers {
		n.send(peer, Message{Type: "prepare", Ballot: n.ballot, First: n.store.Index})
	}
	n.awaitLeader()
}

func (n *Node) OnMessage(m Message) {
	switch m.Type {
	case "prepare":
		n.onPrepare(m)
	case "promise":
		n.onPromise(m)
	case "accept":
		n.onAccept(m)
	case "accepted":
		n.onAccepted(m)
	case "reject":
		if m.Ballot > n.promise {
			n.promiseTo(m.Ballot)
			n.awaitLeader()
		}
	case "forward":
		if n.leads() {
			n.propose(*m.Command)
		}
	}
}

// ---- phase 1

func (n *Node) onPrepare(m Message) {
	if m.Ballot < n.promise {
		n.send(m.From, Message{Type: "reject", Ballot: n.promise})
		return
	}
	n.promiseTo(m.Ballot)
	n.awaitLeader()
	slots := append([]Slot{}, n.log[lower(m.First, len(n.log)):]...)
	n.send(m.From, Message{Type: "promise", Ballot: m.Ballot, First: m.First, Slots: slots})
}

func (n *Node) onPromise(m Message) {
	if n.ballot == 0 || n.leads() || !decide(n, "stale_promise", m.Ballot == n.ballot, true) {
		return
	}
	for offset, slot := range m.Slots {
		position := m.First + offset
		isUnknown := position >= len(n.reported)
		isBetter := isUnknown || slot.Ballot > n.reported[position].Ballot
		isBetter = decide(n, "first_value", isBetter, isUnknown)
		isBetter = decide(n, "last_value", isBetter, true)
		if isBetter && position >= n.store.Index {
			n.reported = put(n.reported, position, slot)
		}
	}
	if n.promised[m.From] = true; n.isMajority(len(n.promised)) {
		n.takeOver()
	}
}

func (n *Node) takeOver() {
	n.leader, n.log, n.accepted, n.sent = n.name, n.reported, map[string]int{}, map[string]int{}
	n.host.Logf("became leader in term %d", n.ballot)
	first := n.store.Index
	for position := first; position < len(n.log); position++ {
		n.log[position].Ballot = n.ballot
	}
	n.save(Record{First: first, Slots: n.log[first:]})
	for _, peer := range n.peers {
		n.sent[peer] = first
	}
	n.replicate()
	n.dispatch()
}

// ---- phase 2

func (n *Node) propose(c Command) {
	n.log = append(n.log, Slot{n.ballot, c})
	n.save(Record{First: len(n.log) - 1, Slots: n.log[len(n.log)-1:]})
	n.replicate()
}

func (n *Node) replicate() {
	for _, peer := range n.peers {
		n.sendSlots(peer)
	}
	n.host.SetTimer(n.heartbeat)
}

func (n *Node) sendSlots(peer string) {
	first := n.sent[peer]
	slots := append([]Slot{}, n.log[first:]...)
	n.sent[peer] = len(n.log)
	n.send(peer, Message{Type: "accept", Ballot: n.ballot, First: first, Slots: slots, Chosen: n.store.Index})
}

func (n *Node) onAccept(m Message) {
	if decide(n, "accept_lower", m.Ballot < n.promise, m.Ballot < n.promise && n.leads()) {
		n.send(m.From, Message{Type: "reject", Ballot: n.promise})
		return
	}
	if decide(n, "accept_no_promise", true, m.Ballot <= n.promise) {
		n.promiseTo(m.Ballot)
	}
	if n.leader != m.From {
		n.leader, n.ballot, n.current = m.From, 0, n.store.Index
	}
	n.awaitLeader()
	if end := m.First + len(m.Slots); m.First <= n.current && end > n.current {
		slots := m.Slots[n.current-m.First:]
		for offset := range slots {
			slots[offset].Ballot = m.Ballot
			n.log = put(n.log, n.current+offset, slots[offset])
		}
		n.save(Record{First: n.current, Slots: slots})
		n.current = end
	}
	n.applyUpTo(lower(m.Chosen, decide(n, "commit_any", n.current, len(n.log))))
	n.send(m.From, Message{Type: "accepted", Ballot: m.Ballot, First: m.First, End: n.current})
	n.dispatch()
}

func (n *Node) onAccepted(m Message) {
	if !n.leads() || m.Ballot != n.ballot {
		return
	}
	if m.End < m.First { // The peer lacks the slots before those that were sent.
		n.sent[m.From] = m.End
		n.sendSlots(m.From)
	}
	n.accepted[m.From] = lower(m.End, len(n.log))
	ends := []int{len(n.log)}
	for _, peer := range n.peers {
		ends = append(ends, n.accepted[peer])
	}
	sort.Ints(ends)
	if chosen := ends[(len(ends)-1)/2]; chosen > n.store.Index {
		n.applyUpTo(chosen)
		if n.store.LastSession != "" && !n.isOwn(n.store.LastSession) {
			n.replicate() // A follower waits to answer its client.
		}
	}
}
