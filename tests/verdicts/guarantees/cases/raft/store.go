// A register store on Raft with pre-votes. It can have any of three mistakes, each of which breaks one guarantee:
//
//	local_reads  A leader answers reads from its memory, also after it has been replaced.
//	by_index     A waiting client is told of success when any entry commits at its index.
//	longest_log  A server refuses its vote to any shorter log, so two servers can refuse each other's.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"log"
	"math/rand"
	"net"
	"os"
	"strings"
	"sync"
	"time"
)

const beat = 400 * time.Millisecond

type entry struct {
	Term    int
	Command string
}

type message struct {
	Kind, From                   string
	Term, Index, LogTerm, Commit int
	Entries                      []entry
	OK                           bool
}

var (
	mistake, me string
	mu          sync.Mutex
	peers       = map[string]chan message{}
	disk        = struct {
		Term int
		Vote string
		Log  []entry
	}{Log: []entry{{}}}
	role            = "follower"
	commit          int
	deadline, heard time.Time
	next, match     map[string]int
	values          = map[string]string{}
	waiting         = map[int]chan string{}
	terms           = map[int]int{}
	isWrite         = map[int]bool{}
)

func has(name string) bool { return strings.Contains(mistake, name) }

func least(first, second int) int {
	if first < second {
		return first
	}
	return second
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func save() {
	file, err := os.Create("state.new")
	must(err)
	must(json.NewEncoder(file).Encode(disk))
	must(file.Sync())
	must(file.Close())
	must(os.Rename("state.new", "state"))
	folder, err := os.Open(".")
	must(err)
	must(folder.Sync())
	folder.Close()
}

func send(to string, m message) {
	m.From = me
	select {
	case peers[to] <- m:
	default:
	}
}

func last() (index, term int) { return len(disk.Log) - 1, disk.Log[len(disk.Log)-1].Term }
func wait()                   { deadline = time.Now().Add(4*beat + time.Duration(rand.Intn(4000))*beat/1000) }

func follow(term int) {
	role = "follower"
	if !has("by_index") {
		waiting = map[int]chan string{}
	}
	if term > disk.Term {
		disk.Term, disk.Vote = term, ""
		save()
	}
}

func campaign(kind string, term int) {
	role = kind
	wait()
	index, logTerm := last()
	for _, name := range []string{"n1", "n2", "n3"} {
		send(name, message{Kind: kind, Term: term, Index: index, LogTerm: logTerm, Commit: commit})
	}
}

func replicate(to string) {
	at := next[to] - 1
	entries := append([]entry{}, disk.Log[at+1:]...)
	send(to, message{Kind: "append", Term: disk.Term, Index: at, LogTerm: disk.Log[at].Term, Commit: commit, Entries: entries})
}

func broadcast() {
	for _, name := range []string{"n1", "n2", "n3"} {
		if name != me {
			replicate(name)
		}
	}
}

func propose(command string) {
	disk.Log = append(disk.Log, entry{disk.Term, command})
	save()
	broadcast()
}

func applyTo(index int) {
	for commit < index {
		commit++
		words := append(strings.Fields(disk.Log[commit].Command), "", "", "")
		if words[0] == "put" {
			values[words[1]] = words[2]
		}
		// A read is answered only by its own entry, so that `by_index` makes no read wrong.
		if done := waiting[commit]; done != nil && (role == "leader" && terms[commit] == disk.Log[commit].Term || isWrite[commit]) {
			done <- values[words[1]]
			delete(waiting, commit)
		}
	}
}

func isFit(m message) bool {
	index, term := last()
	if has("longest_log") && index > m.Index {
		return false // The length should count only if the last terms are equal.
	}
	return m.LogTerm > term || m.LogTerm == term && m.Index >= index
}

func handle(m message) {
	if m.Kind == "prevote" {
		grant := m.Term > disk.Term && role != "leader" && time.Since(heard) > 3*beat && isFit(m)
		if !grant {
			m.Term = disk.Term
		}
		send(m.From, message{Kind: "prevoted", Term: m.Term, OK: grant})
		return
	}
	if m.Kind == "prevoted" && m.OK {
		if role == "prevote" && m.Term == disk.Term+1 {
			disk.Term, disk.Vote = m.Term, me
			save()
			campaign("vote", disk.Term)
		}
		return
	}
	if m.Term > disk.Term {
		follow(m.Term)
	}
	if m.Term < disk.Term {
		if m.Kind == "append" {
			send(m.From, message{Kind: "appended", Term: disk.Term})
		}
		return
	}
	switch {
	case m.Kind == "vote" && (disk.Vote == "" || disk.Vote == m.From) && isFit(m):
		disk.Vote = m.From
		save()
		wait()
		send(m.From, message{Kind: "voted", Term: m.Term})
	case m.Kind == "voted" && role == "vote":
		role, next, match = "leader", map[string]int{}, map[string]int{}
		for name := range peers {
			next[name] = len(disk.Log)
		}
		log.Println("became leader in term", disk.Term)
		propose("")
	case m.Kind == "append":
		follow(m.Term)
		heard = time.Now()
		wait()
		if m.Index >= len(disk.Log) || disk.Log[m.Index].Term != m.LogTerm {
			send(m.From, message{Kind: "appended", Term: m.Term, Index: least(m.Index, len(disk.Log))})
			return
		}
		for offset, sent := range m.Entries {
			if at := m.Index + 1 + offset; at >= len(disk.Log) || disk.Log[at].Term != sent.Term {
				disk.Log = append(disk.Log[:at], m.Entries[offset:]...)
				save()
				break
			}
		}
		applyTo(least(m.Commit, m.Index+len(m.Entries)))
		send(m.From, message{Kind: "appended", Term: m.Term, Index: m.Index + len(m.Entries), OK: true})
	case m.Kind == "appended" && role == "leader" && m.OK:
		if m.Index > match[m.From] {
			match[m.From] = m.Index
		}
		next[m.From] = match[m.From] + 1
		if disk.Log[m.Index].Term == disk.Term {
			applyTo(m.Index)
		}
	case m.Kind == "appended" && role == "leader" && m.Index > match[m.From] && m.Index < next[m.From]:
		next[m.From] = m.Index
		replicate(m.From)
	}
}

func deliver(host string, queue chan message) {
	var conn net.Conn
	for m := range queue {
		if conn == nil {
			conn, _ = net.DialTimeout("tcp", host+":7000", time.Second)
		}
		if conn != nil && json.NewEncoder(conn).Encode(m) != nil {
			conn.Close()
			conn = nil
		}
	}
}

func listen(address string, serve func(line string) string) {
	listener, err := net.Listen("tcp", address)
	must(err)
	for {
		conn, err := listener.Accept()
		must(err)
		go func() {
			defer conn.Close()
			for lines := bufio.NewReader(conn); ; {
				line, err := lines.ReadString('\n')
				if err != nil {
					return
				}
				if response := serve(line); response != "" {
					fmt.Fprintln(conn, response)
				}
			}
		}()
	}
}

func request(line string) string {
	mu.Lock()
	words := strings.Fields(line)
	if words[0] == "state" {
		defer mu.Unlock()
		return fmt.Sprint("ok ", crc32.ChecksumIEEE([]byte(fmt.Sprint(values))))
	}
	if role != "leader" {
		mu.Unlock()
		return "refused"
	}
	if words[0] == "get" && has("local_reads") {
		defer mu.Unlock()
		return "ok " + values[words[1]]
	}
	done := make(chan string, 1)
	waiting[len(disk.Log)], terms[len(disk.Log)], isWrite[len(disk.Log)] = done, disk.Term, words[0] == "put"
	propose(line)
	mu.Unlock()
	select {
	case value := <-done:
		return "ok " + value
	case <-time.After(10 * time.Second):
		return "timeout"
	}
}

// The arguments are MISTAKE NAME n1=HOST n2=HOST n3=HOST.
func main() {
	log.SetFlags(0)
	mistake, me = os.Args[1], os.Args[2]
	if saved, err := os.ReadFile("state"); err == nil {
		must(json.Unmarshal(saved, &disk))
	}
	own := ""
	for _, member := range os.Args[3:] {
		if name, host, _ := strings.Cut(member, "="); name == me {
			own = host
		} else {
			peers[name] = make(chan message, 8)
			go deliver(host, peers[name])
		}
	}
	wait()
	go listen(own+":7001", request)
	go listen(own+":7000", func(line string) string {
		mu.Lock()
		defer mu.Unlock()
		if m := (message{}); json.Unmarshal([]byte(line), &m) == nil {
			handle(m)
		}
		return ""
	})
	for {
		mu.Lock()
		if role == "leader" {
			broadcast()
		} else if !time.Now().Before(deadline) {
			campaign("prevote", disk.Term+1)
		}
		mu.Unlock()
		time.Sleep(beat - time.Duration(rand.Intn(50))*time.Millisecond)
	}
}
