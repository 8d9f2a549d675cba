// The store of store.py, in the mode "skips".
package main

import (
	"bytes"
	"net"
	"os"
)

//go:noinline
func load() []byte {
	values, _ := os.ReadFile("values")
	if len(values) > 0 {
		_, values, _ = bytes.Cut(values, []byte(" "))
	}
	return values
}

func main() {
	values := load()
	file, _ := os.OpenFile("values", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0600)
	link, _ := net.ListenPacket("udp4", ":7000")
	for request := make([]byte, 100); ; {
		count, client, _ := link.ReadFrom(request)
		if request[0] != '?' {
			file.Write(request[:count])
			values = append(values, request[:count]...)
		}
		link.WriteTo(values, client)
	}
}
