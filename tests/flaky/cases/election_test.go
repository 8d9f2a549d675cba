package election

import (
	"math/rand"
	"sync"
	"testing"
)

// No order is wrong here, but each gives the first node another of the random numbers.
func TestElection(t *testing.T) {
	var timeouts [40]int
	var nodes sync.WaitGroup
	for node := range timeouts {
		node := node
		nodes.Add(1)
		go func() {
			defer nodes.Done()
			timeouts[node] = rand.Intn(8)
		}()
	}
	nodes.Wait()
	if timeouts[0] == 1 {
		t.Fatal("the first node has timed out")
	}
}
