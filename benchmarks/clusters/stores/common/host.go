package main

import "time"

// Host is what a node needs of its machine. A node is used by one goroutine at a time.
type Host interface {
	Send(to string, m Message) // may lose the message, but keeps the order
	Write(r Record)
	Sync()
	Rewrite(r Record) // replaces all records, atomically and durably
	SetTimer(d time.Duration)
	Random(below time.Duration) time.Duration
	Logf(format string, args ...any)
	Deviated() // the mistake has changed a decision
}

// decide returns the right value, or the wrong one if this server makes that mistake.
func decide[T comparable](n *Node, mistake string, right, wrong T) T {
	if n.mistake != mistake || right == wrong {
		return right
	}
	n.host.Deviated()
	return wrong
}
