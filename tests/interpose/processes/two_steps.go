// The same as two_steps.c, with goroutines. The argument must survive a stall and a garbage collection.
package main

import (
	"bufio"
	"fmt"
	"os"
	"runtime"
	"time"
)

//go:noinline
func commit(word *string) { fmt.Println(*word) }

func main() {
	go func() {
		for {
			time.Sleep(time.Second)
			runtime.GC()
			fmt.Println("tick")
		}
	}()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		fmt.Println("announced")
		word := lines.Text() + "ted"
		commit(&word)
	}
}
