// Adds the numbers that it reads.
package main

import (
	"fmt"
	"sync"
)

type tally struct {
	sync.RWMutex
	total int
	seen  []int
}

var votes = map[string]int{"north": 41}

//go:noinline
func (t *tally) add(amount int) int {
	t.RLock()
	before := t.total
	t.RUnlock()
	if amount > 5 {
		fmt.Println("large")
	}
	t.seen = append(t.seen, amount)
	t.total = before + amount
	return t.total
}

var kept = &tally{}

func main() {
	for amount := 0; ; {
		fmt.Scan(&amount)
		fmt.Println(kept.add(amount), len(votes))
	}
}
