// One member of a cluster around HashiCorp's Raft library.
//
// Usage: node NAME NAME=ADDRESS...
// Commands on standard input: "apply COUNT", "transfer [NAME]" and "snapshot".
// It prints "state INDEX HASH" for each command that it applies, "acked INDEX HASH" for each that its
// client sees committed, "leads TERM" when it is elected, and "idle" after a second without a command.
package main

import (
	"bufio"
	"fmt"
	"hash/fnv"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	boltstore "github.com/hashicorp/raft-boltdb"
)

// chain is the state machine: a hash over all commands so far.
type chain struct {
	sync.Mutex
	index, hash uint64
	changes     uint64
}

func (c *chain) Apply(entry *raft.Log) interface{} {
	c.Lock()
	defer c.Unlock()
	h := fnv.New32a()
	fmt.Fprintf(h, "%d %s", c.hash, entry.Data)
	c.index, c.hash = entry.Index, uint64(h.Sum32())
	c.changes++
	fmt.Printf("state %d %x\n", c.index, c.hash)
	return c.hash
}

func (c *chain) Snapshot() (raft.FSMSnapshot, error) {
	c.Lock()
	defer c.Unlock()
	return frozen(fmt.Sprintln(c.index, c.hash)), nil
}

func (c *chain) Restore(from io.ReadCloser) error {
	c.Lock()
	defer c.Unlock()
	_, err := fmt.Fscan(from, &c.index, &c.hash)
	c.changes++
	fmt.Printf("state %d %x restored\n", c.index, c.hash)
	return err
}

// reportIdleness prints a line when a second has passed without a change.
func (c *chain) reportIdleness() {
	var seen, reported uint64
	for range time.Tick(time.Second) {
		c.Lock()
		if c.changes == seen && seen != reported {
			fmt.Println("idle")
			reported = seen
		}
		seen = c.changes
		c.Unlock()
	}
}

// frozen is a snapshot of a chain.
type frozen string

func (f frozen) Release() {}
func (f frozen) Persist(sink raft.SnapshotSink) error {
	if _, err := io.WriteString(sink, string(f)); err != nil {
		return err
	}
	return sink.Close()
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	name, own := os.Args[1], ""
	var members raft.Configuration
	for _, one := range os.Args[2:] {
		id, address, _ := strings.Cut(one, "=")
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(address)})
		if id == name {
			own = address
		}
	}
	config := raft.DefaultConfig()
	config.LocalID, config.LogLevel = raft.ServerID(name), "INFO"
	config.CommitTimeout = 200 * time.Millisecond
	config.SnapshotInterval, config.SnapshotThreshold, config.TrailingLogs = time.Second, 4, 2
	store, err := boltstore.NewBoltStore("raft.db")
	must(err)
	snapshots, err := raft.NewFileSnapshotStore(".", 2, io.Discard)
	must(err)
	transport, err := raft.NewTCPTransport(own, nil, 3, 2*time.Second, io.Discard)
	must(err)
	if err := raft.BootstrapCluster(config, store, store, snapshots, transport, members); err != raft.ErrCantBootstrap {
		must(err)
	}
	machine := &chain{}
	go machine.reportIdleness()
	member, err := raft.NewRaft(config, machine, store, store, snapshots, transport)
	must(err)
	member.RegisterObserver(raft.NewObserver(nil, false, func(seen *raft.Observation) bool {
		if seen.Data == raft.Leader {
			// The term may have moved on since the election. It counts only if the member still leads.
			term, _ := store.GetUint64([]byte("CurrentTerm"))
			if member.State() == raft.Leader {
				fmt.Printf("leads %d\n", term)
			}
		}
		return false
	}))

	var count uint64
	born := time.Now().UnixNano()
	apply := func() {
		done := member.Apply([]byte(fmt.Sprint(name, born, atomic.AddUint64(&count, 1))), time.Second)
		if err := done.Error(); err != nil {
			fmt.Println("refused:", err)
		} else {
			fmt.Printf("acked %d %x\n", done.Index(), done.Response())
		}
	}
	go func() { // a steady client of whoever leads
		for range time.Tick(400 * time.Millisecond) {
			if member.State() == raft.Leader {
				go apply()
			}
		}
	}()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		word, argument, _ := strings.Cut(lines.Text(), " ")
		switch word {
		case "apply":
			for times, _ := strconv.Atoi(argument); times > 0; times-- {
				go apply()
			}
		case "transfer":
			transfer := member.LeadershipTransfer
			for _, one := range members.Servers {
				if to := one; string(to.ID) == argument {
					transfer = func() raft.Future { return member.LeadershipTransferToServer(to.ID, to.Address) }
				}
			}
			go func() { fmt.Println("transfer:", transfer().Error()) }()
		case "snapshot":
			go func() { fmt.Println("snapshot:", member.Snapshot().Error()) }()
		}
	}
}
