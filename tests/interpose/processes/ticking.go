// Ticks four times a second; after a long silence another goroutine waits in one system call after another.
package main

import (
	"fmt"
	"syscall"
	"time"
)

func main() {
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
