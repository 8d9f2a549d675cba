// Ticks four times a second; after a long silence another goroutine waits in one system call after another.
package main

import (
	"bufio"
	"fmt"
	"os"
	"runtime"
	"syscall"
	"time"
)

// serve answers each line of the input, for which it takes turns with a goroutine on another thread.
func serve() {
	runtime.LockOSThread()
	numbers := make(chan int)
	go func() {
		for number := 1; ; number++ {
			numbers <- number
		}
	}()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		for turn := 0; turn < 199; turn++ {
			<-numbers
		}
		fmt.Println(lines.Text(), <-numbers)
	}
}

func main() {
	if len(os.Args) > 1 {
		go serve()
	}
	go func() {
		time.Sleep(21100 * time.Millisecond)
		syscall.Nanosleep(&syscall.Timespec{Sec: 1}, nil)
		time.Sleep(time.Second)
		syscall.Select(0, nil, nil, nil, &syscall.Timeval{Sec: 1})
		time.Sleep(time.Second)
		poll, _ := syscall.EpollCreate1(0)
		syscall.EpollWait(poll, make([]syscall.EpollEvent, 128), 1000)
		fmt.Println("waited")
	}()
	begin := time.Now()
	var latest time.Duration
	for tick := 1; tick <= 160; tick++ {
		due := begin.Add(time.Duration(tick) * 250 * time.Millisecond)
		time.Sleep(time.Until(due))
		if late := time.Since(due); late > latest {
			latest = late
		}
	}
	fmt.Println("late", latest.Milliseconds())
}
