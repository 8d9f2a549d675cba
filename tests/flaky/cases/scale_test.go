package scale

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// The shutdown waits for a monitor that only a successful test releases, while heartbeats go on.
func scaleDown(t *testing.T, remove func(*atomic.Bool, chan bool)) {
	var monitors sync.WaitGroup
	monitors.Add(1)
	heartbeat := time.NewTicker(2 * time.Millisecond)
	go func() {
		for range heartbeat.C {
		}
	}()
	defer heartbeat.Stop()
	defer monitors.Wait()
	var isRemoved atomic.Bool
	reply := make(chan bool, 1)
	go remove(&isRemoved, reply)
	<-reply
	if !isRemoved.Load() {
		t.Fatal("the replica still exists")
	}
	monitors.Done()
}

func TestRepliesFirst(t *testing.T) {
	scaleDown(t, func(isRemoved *atomic.Bool, reply chan bool) {
		reply <- true
		isRemoved.Store(true)
	})
}

func TestRemovesFirst(t *testing.T) {
	scaleDown(t, func(isRemoved *atomic.Bool, reply chan bool) {
		isRemoved.Store(true)
		reply <- true
	})
}

// Libraries of assertions test themselves like this.
func TestFailsAnotherT(t *testing.T) {
	new(testing.T).Fail()
	select {}
}
