package placement

import (
	"math/rand"
	"testing"
	"time"
)

var peers = []string{"self", "relay", "suspect"}

// It gives up after six draws, and so misses the relay in 9 of 100 calls.
func drawRelay() string {
	for range [6]int{} {
		if peer := peers[rand.Intn(len(peers))]; peer == "relay" {
			return peer
		}
	}
	return ""
}

func shuffleRelay() string {
	for _, index := range rand.Perm(len(peers)) {
		if peers[index] == "relay" {
			return peers[index]
		}
	}
	return ""
}

func probe(t *testing.T, pick func() string) {
	time.Sleep(time.Second + time.Duration(rand.Intn(1000)))
	picked := make(chan string)
	go func() { picked <- pick() }()
	relay := <-picked
	time.Sleep(time.Duration(rand.Intn(1000)))
	if relay == "" {
		t.Fatal("no peer was asked to probe the suspect")
	}
}

func TestDrawn(t *testing.T)    { probe(t, drawRelay) }
func TestShuffled(t *testing.T) { probe(t, shuffleRelay) }

func TestCollision(t *testing.T) {
	first := rand.Intn(16)
	second := rand.Intn(16)
	if first == second {
		t.Fatal("both have the same slot")
	}
}

func TestMapOrder(t *testing.T) {
	for name := range map[string]int{"a": 1, "b": 2} {
		if name != "a" {
			t.Fatal("b comes first")
		}
		break
	}
}
