// This file replaces main.go of the benchmark's store, which then serves Maelstrom's workload `broadcast`.
// It logs nothing, and keeps nothing on disk.
package main

import (
	"encoding/json"
	"fmt"
	"math/rand"
	"os"
	"strings"
	"time"
)

type body struct {
	Type    string
	ID      int      `json:"msg_id"`
	Name    string   `json:"node_id"`
	Members []string `json:"node_ids"`
	Message int
	Raft    Message
}

type envelope struct {
	Src  string
	Body body
}

type host struct {
	name   string
	timer  <-chan time.Time
	random *rand.Rand
}

func (h *host) print(to string, body map[string]any) {
	json.NewEncoder(os.Stdout).Encode(map[string]any{"src": h.name, "dest": to, "body": body})
}

func (h *host) Send(to string, m Message) { h.print(to, map[string]any{"type": m.Type, "raft": m}) }
func (h *host) Write(Record)              {}
func (h *host) Sync()                     {}
func (h *host) Rewrite(Record)            {}
func (h *host) Logf(string, ...any)       {}
func (h *host) Deviated()                 {}
func (h *host) SetTimer(d time.Duration)  { h.timer = time.After(d) }

func (h *host) Random(below time.Duration) time.Duration {
	return time.Duration(h.random.Int63n(int64(below)))
}

func main() {
	inbox := make(chan envelope)
	go func() {
		for decoder := json.NewDecoder(os.Stdin); ; {
			var next envelope
			if decoder.Decode(&next) != nil {
				os.Exit(1)
			}
			inbox <- next
		}
	}()
	first := <-inbox
	h := &host{name: first.Body.Name}
	h.random = rand.New(rand.NewSource(int64(h.name[1])))
	peers := without(first.Body.Members, func(one string) bool { return one == h.name })
	node := NewNode(h, h.name, peers, os.Args[1], 200*time.Millisecond, nil)
	for h.serve(node, first); ; {
		select {
		case <-h.timer:
			node.OnTimer()
		case next := <-inbox:
			h.serve(node, next)
		}
	}
}

func (h *host) serve(node *Node, e envelope) {
	reply := func(values string) {
		body := map[string]any{"type": e.Body.Type + "_ok", "in_reply_to": e.Body.ID}
		if e.Body.Type == "read" {
			body["messages"] = json.RawMessage("[" + strings.Join(strings.Fields(values), ",") + "]")
		}
		h.print(e.Src, body)
	}
	command := Command{Session: fmt.Sprint(e.Src, "-", e.Body.ID), Seq: 1, Key: "all"}
	switch e.Body.Type {
	case "init", "topology":
		reply("")
	case "broadcast":
		command.Op, command.Value = "append", fmt.Sprint(e.Body.Message)
		node.OnRequest(&Request{Command: command, Reply: reply})
	case "read":
		command.Op = "get"
		node.OnRequest(&Request{Command: command, Reply: reply})
	default:
		node.OnMessage(e.Body.Raft)
	}
}
