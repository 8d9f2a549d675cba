// Has expressions and names to which gdb gives another meaning than Go.
package main

import "fmt"

type role string
type state uint8
type vote struct {
	isGranted bool
	from      string
}
type node struct {
	role        role
	state       state
	small       uint8
	err         error
	log         []int
	votes       map[int]bool
	vote, other vote
}

const limit = 100
const follower, candidate state = 0, 1

var shared, hidden = 9, 1
var kept []any

//go:noinline
func step(n *node, term, flags int) {
	hidden := 2
	fmt.Println(term&1 == 0, 1<<flags-1, n.small+limit, hidden) // outer
	if term > 0 {
		fmt.Println(term) // before
		term := add(
			add(term, 50), // continued
			50)
		kept = append(kept, &term)
		fmt.Println(term) // inner
	} else {
		fmt.Println(n) // never
	}
	call(func() {
		fmt.Println(flags, shared) // closure
	})
}

//go:noinline
func add(a, b int) int { return a + b }

//go:noinline
func call(function func()) {
	kept = append(kept, function, &shared, &hidden)
	function()
}

func main() {
	n := &node{role: role("leader"[:4]), state: candidate, small: 200, log: []int{4, 5, 6}}
	n.vote, n.other = vote{true, "n1"}, vote{true, fmt.Sprint("n", 1)}
	for term := 0; ; {
		fmt.Scan(&term)
		step(n, term, 3)
	}
}
