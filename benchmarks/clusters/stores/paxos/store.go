package main

import (
	"fmt"
	"hash/crc32"
	"strings"
)

type Command struct {
	Session        string `json:",omitempty"`
	Seq            int    `json:",omitempty"`
	Op, Key, Value string `json:",omitempty"`
}

// A Request is proposed or forwarded only once, so no command is in the log twice.
type Request struct {
	Command
	Reply  func(value string)
	isSent bool
	slot   int // One more than its position in the log, if this server has proposed it.
}

// Store is the state after the first Index slots.
type Store struct {
	Index       int
	Digest      uint32
	Values      map[string]string
	LastSession string
}

func (n *Node) isOwn(session string) bool { return strings.HasPrefix(session, n.name+"-") }

func (n *Node) OnRequest(r *Request) {
	if n.leads() && decide(n, "leader_reads", false, r.Op == "get") {
		r.Reply(n.store.Values[r.Key])
		return
	}
	n.requests = append(n.requests, r)
	n.dispatch()
}

func (n *Node) Forget(r *Request) {
	n.requests = without(n.requests, func(other *Request) bool { return other == r })
}

func without(requests []*Request, isGone func(*Request) bool) (kept []*Request) {
	for _, r := range requests {
		if !isGone(r) {
			kept = append(kept, r)
		}
	}
	return kept
}

// dispatch passes on the requests that have waited for a leader.
func (n *Node) dispatch() {
	for _, r := range n.requests {
		if r.isSent || n.leader == "" {
			continue
		}
		if r.isSent = true; n.leads() {
			n.propose(r.Command)
			r.slot = len(n.log)
		} else {
			n.send(n.leader, Message{Type: "forward", Command: &r.Command})
		}
	}
}

func (n *Node) applyUpTo(end int) {
	for s := &n.store; s.Index < end; {
		c := n.log[s.Index].Command
		switch c.Op {
		case "put":
			s.Values[c.Key] = c.Value
		case "append":
			s.Values[c.Key] += c.Value + ","
		}
		s.Index, s.LastSession = s.Index+1, c.Session
		s.Digest = crc32.Update(s.Digest, crc32.IEEETable, []byte(fmt.Sprint(c)))
		n.host.Logf("applied %d digest %d", s.Index, s.Digest)
		n.requests = without(n.requests, func(r *Request) bool {
			isOwn := r.Session == c.Session && r.Seq == c.Seq
			isDone := decide(n, "reply_by_slot", isOwn, isOwn || (r.slot == s.Index && r.Op != "get"))
			if isDone {
				r.Reply(s.Values[r.Key])
			}
			return isDone
		})
	}
	n.current = higher(n.current, n.store.Index)
}
