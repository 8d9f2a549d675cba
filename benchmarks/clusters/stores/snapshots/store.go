// A small Raft store that keeps its snapshot, its log and its vote in three files. The flag -mistake selects
// one of the defects in mistakes.toml.
//
//	server -name n1 -every 500 -mistake none n1=HOST n2=HOST n3=HOST
package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"maps"
	"math/rand"
	"net"
	"os"
	"strings"
	"sync"
	"time"
)

var (
	name    = flag.String("name", "", "this server")
	every   = flag.Int("every", 500, "applied entries between two snapshots")
	mistake = flag.String("mistake", "none", "the defect")
)

type Entry struct {
	Index, Term int
	Key, Value  string
}

type Snapshot struct {
	Index, Term int
	Data        map[string]string
}

type Message struct {
	Kind, From                       string
	Term, Index, Prev, Commit, Round int
	Ok                               bool
	Entries                          []Entry
	Snapshot                         *Snapshot
}

type waiter struct {
	index, round int
	key          string
	answer       chan string
}

var (
	lock  sync.Mutex
	peers = map[string]chan Message{}
	saved struct {
		Term int
		Vote string
	}
	snapshot               = Snapshot{Data: map[string]string{}}
	entries                []Entry
	data                   = map[string]string{}
	file                   *os.File
	role                   = "follower"
	deadline               time.Time
	commit, applied, round int
	votes                  map[string]bool
	next, match, heard     map[string]int
	waiting                []waiter
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func line(value any) []byte {
	text, _ := json.Marshal(value)
	return append(text, '\n')
}

func write(path string, text []byte) {
	out, err := os.Create(path)
	check(err)
	_, err = out.Write(text)
	check(err)
	check(out.Sync())
	out.Close()
}

func replace(path string, text []byte) {
	write(path+".new", text)
	check(os.Rename(path+".new", path))
	folder, _ := os.Open(".")
	check(folder.Sync())
	folder.Close()
}

func saveState() { replace("state", line(saved)) }

func saveSnapshot() {
	if *mistake == "in_place" {
		write("snapshot", line(snapshot))
		return
	}
	if *mistake == "term_not_saved" {
		replace("snapshot", line(Snapshot{Index: snapshot.Index, Data: snapshot.Data}))
		return
	}
	replace("snapshot", line(snapshot))
}

func rewriteLog() {
	var text []byte
	for _, entry := range entries {
		text = append(text, line(entry)...)
	}
	replace("log", text)
	file.Close()
	file, _ = os.OpenFile("log", os.O_APPEND|os.O_WRONLY, 0)
}

func add(added ...Entry) {
	var text []byte
	for _, entry := range added {
		entries = append(entries[:entry.Index-snapshot.Index-1], entry)
		text = append(text, line(entry)...)
	}
	_, err := file.Write(text)
	check(err)
	check(file.Sync())
}

func load() {
	if text, err := os.ReadFile("state"); err == nil {
		check(json.Unmarshal(text, &saved))
	}
	if text, err := os.ReadFile("snapshot"); err == nil {
		check(json.Unmarshal(text, &snapshot))
	}
	data, commit, applied = maps.Clone(snapshot.Data), snapshot.Index, snapshot.Index
	if *mistake == "not_restored" {
		clear(data)
	}
	text, _ := os.ReadFile("log")
	if *mistake == "log_ignored" && snapshot.Index > 0 {
		text = nil
	}
	for _, one := range bytes.Split(text, []byte("\n")) {
		var entry Entry
		if json.Unmarshal(one, &entry) != nil || entry.Index > last()+1 {
			break
		}
		if entry.Index == snapshot.Index && entry.Term != snapshot.Term {
			break // A received snapshot has replaced this log.
		}
		if entry.Index > snapshot.Index {
			entries = append(entries[:entry.Index-snapshot.Index-1], entry)
		}
	}
	if *mistake == "torn_record_kept" && len(text) > 0 {
		file, _ = os.OpenFile("log", os.O_APPEND|os.O_WRONLY, 0)
		return
	}
	rewriteLog()
}

func last() int { return snapshot.Index + len(entries) }

func termAt(index int) int {
	if index <= snapshot.Index {
		return snapshot.Term
	}
	return entries[index-snapshot.Index-1].Term
}

func send(peer string, m Message) {
	m.From, m.Term = *name, saved.Term
	select {
	case peers[peer] <- m:
	default:
	}
}

func wait() { deadline = time.Now().Add(time.Duration(800+rand.Intn(800)) * time.Millisecond) }

func replicate(peer string) {
	prev := next[peer] - 1
	if *mistake == "no_transfer" {
		prev = max(prev, snapshot.Index)
	}
	if prev < snapshot.Index {
		sent := snapshot
		send(peer, Message{Kind: "snapshot", Snapshot: &sent, Round: round})
		return
	}
	rest := append([]Entry(nil), entries[prev-snapshot.Index:]...)
	send(peer, Message{Kind: "append", Index: prev, Prev: termAt(prev), Entries: rest, Commit: commit, Round: round})
	next[peer] = last() + 1
}

func broadcast() {
	for _, peer := range order {
		replicate(peer)
	}
}

func apply() {
	before := data
	for ; applied < commit; applied++ {
		entry := entries[applied-snapshot.Index]
		if *mistake == "one_entry_short" && applied+1-snapshot.Index >= *every {
			before = maps.Clone(data)
		}
		data[entry.Key] = entry.Value
	}
	if applied-snapshot.Index >= *every {
		taken := Snapshot{applied, termAt(applied), maps.Clone(before)}
		entries, snapshot = entries[applied-snapshot.Index:], taken
		if *mistake == "log_cut_first" {
			rewriteLog()
		}
		saveSnapshot()
		tail := entries
		if *mistake == "tail_dropped" {
			entries = nil
		}
		rewriteLog()
		entries = tail
	}
	var rest []waiter
	for _, w := range waiting {
		switch {
		case role != "leader":
			w.answer <- "leadership changed"
		case applied >= w.index && termAt(commit) == saved.Term && hasMajority(heard, w.round):
			w.answer <- "ok " + data[w.key]
		default:
			rest = append(rest, w)
		}
	}
	waiting = rest
}

func hasMajority(reached map[string]int, least int) bool {
	count := 1
	for _, peer := range order {
		if reached[peer] >= least {
			count++
		}
	}
	return 2*count > len(order)+1
}

func lead() {
	role, next, match, heard = "leader", map[string]int{}, map[string]int{}, map[string]int{}
	log.Printf("became leader in term %d", saved.Term)
	for _, peer := range order {
		next[peer] = last() + 1
	}
	add(Entry{Index: last() + 1, Term: saved.Term})
	broadcast()
}

func install(received Snapshot) {
	snapshot, entries, commit, applied = received, nil, received.Index, received.Index
	data = maps.Clone(received.Data)
	saveSnapshot()
	rewriteLog()
}

func follow(m Message) Message {
	role = "follower"
	wait()
	if s := m.Snapshot; s != nil {
		if s.Index > commit && (s.Index > last() || termAt(s.Index) != s.Term) {
			install(*s)
		}
		return Message{Ok: true, Index: s.Index}
	}
	if m.Index > last() || (m.Index > snapshot.Index && termAt(m.Index) != m.Prev) {
		return Message{Index: commit}
	}
	for at, entry := range m.Entries {
		if entry.Index > last() || (entry.Index > snapshot.Index && termAt(entry.Index) != entry.Term) {
			add(m.Entries[at:]...)
			break
		}
	}
	commit = max(commit, min(m.Commit, m.Index+len(m.Entries)))
	return Message{Ok: true, Index: m.Index + len(m.Entries)}
}

func handle(m Message) {
	lock.Lock()
	defer lock.Unlock()
	defer apply()
	if m.Term > saved.Term {
		saved.Term, saved.Vote, role = m.Term, "", "follower"
		saveState()
	}
	switch {
	case m.Term < saved.Term:
		if m.Kind != "answer" {
			send(m.From, Message{Kind: "answer"})
		}
	case m.Kind == "campaign":
		isNewer := m.Prev > termAt(last()) || (m.Prev == termAt(last()) && m.Index >= last())
		if isNewer && (saved.Vote == "" || saved.Vote == m.From) {
			saved.Vote = m.From
			saveState()
			wait()
			send(m.From, Message{Kind: "vote"})
		}
	case m.Kind == "vote" && role == "candidate":
		if votes[m.From] = true; 2*(len(votes)+1) > len(order)+1 {
			lead()
		}
	case m.Kind == "append" || m.Kind == "snapshot":
		answer := follow(m)
		answer.Kind, answer.Round = "answer", m.Round
		send(m.From, answer)
	case m.Kind == "answer" && role == "leader":
		heard[m.From] = max(heard[m.From], m.Round)
		if !m.Ok {
			next[m.From] = min(m.Index, last()) + 1
			return
		}
		match[m.From], next[m.From] = max(match[m.From], m.Index), max(next[m.From], m.Index+1)
		if m.Index > commit && termAt(m.Index) == saved.Term && hasMajority(match, m.Index) {
			commit = m.Index
		}
	}
}

func perform(words []string) string {
	lock.Lock()
	if role != "leader" {
		lock.Unlock()
		return "not the leader"
	}
	w := waiter{index: commit, key: words[1], answer: make(chan string, 1)}
	if words[0] == "put" {
		add(Entry{last() + 1, saved.Term, words[1], words[2]})
		w.index = last()
	} else {
		round++
		w.round = round
	}
	waiting = append(waiting, w)
	broadcast()
	lock.Unlock()
	return <-w.answer
}

func serve(connection net.Conn) {
	defer connection.Close()
	reader := bufio.NewReader(connection)
	for {
		text, err := reader.ReadString('\n')
		var m Message
		if err != nil {
			return
		} else if json.Unmarshal([]byte(text), &m) == nil {
			handle(m)
		} else {
			fmt.Fprintln(connection, perform(strings.Fields(text)))
		}
	}
}

func deliver(host string, queue chan Message) {
	var connection net.Conn
	for m := range queue {
		if connection == nil {
			if connection, _ = net.DialTimeout("tcp", host+":7001", time.Second); connection == nil {
				for len(queue) > 0 {
					<-queue
				}
				continue
			}
		}
		if _, err := connection.Write(line(m)); err != nil {
			connection.Close()
			connection = nil
		}
	}
}

var order []string

func main() {
	flag.Parse()
	load()
	wait()
	for _, member := range flag.Args() {
		peer, host, _ := strings.Cut(member, "=")
		if peer != *name {
			order, peers[peer] = append(order, peer), make(chan Message, 256)
			go deliver(host, peers[peer])
			continue
		}
		listener, err := net.Listen("tcp", host+":7001")
		check(err)
		defer tick(listener)
	}
}

func tick(listener net.Listener) {
	go func() {
		for {
			connection, err := listener.Accept()
			check(err)
			go serve(connection)
		}
	}()
	for {
		time.Sleep(time.Duration(200+rand.Intn(100)) * time.Millisecond)
		lock.Lock()
		if role == "leader" {
			wait()
			broadcast()
		} else if time.Now().After(deadline) {
			saved.Term, saved.Vote, role, votes = saved.Term+1, *name, "candidate", map[string]bool{}
			saveState()
			wait()
			for _, peer := range order {
				send(peer, Message{Kind: "campaign", Index: last(), Prev: termAt(last())})
			}
		}
		lock.Unlock()
	}
}
