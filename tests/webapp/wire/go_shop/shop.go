// Package shop counts seats in Redis. It speaks the protocol itself, so that it needs no module.
package shop

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
)

// Its address is fixed, as in many configuration files.
func redis(words ...string) int {
	connection, err := net.Dial("tcp", "localhost:6379")
	if err != nil {
		panic(err)
	}
	defer connection.Close()
	fmt.Fprintf(connection, "*%d\r\n", len(words))
	for _, word := range words {
		fmt.Fprintf(connection, "$%d\r\n%s\r\n", len(word), word)
	}
	reader := bufio.NewReader(connection)
	line, _ := reader.ReadString('\n')
	if line[0] == '$' && line[1] != '-' {
		line, _ = reader.ReadString('\n')
	}
	number, _ := strconv.Atoi(strings.Trim(line, ":\r\n"))
	return number
}

// Handler serves one operation that loses updates, and one that does not.
func Handler() http.Handler {
	routes := http.NewServeMux()
	routes.HandleFunc("/book", func(http.ResponseWriter, *http.Request) {
		redis("SET", "seats", strconv.Itoa(redis("GET", "seats")+1))
	})
	routes.HandleFunc("/visit", func(http.ResponseWriter, *http.Request) {
		redis("INCR", "visits")
	})
	return routes
}
