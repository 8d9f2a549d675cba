// A command is sent again although the server may have executed it.
package main

import (
	"context"
	"fmt"

	"github.com/go-redis/redis/v8"
)

func main() {
	client := redis.NewClient(&redis.Options{})
	client.Ping(context.Background())
	fmt.Println("set up")
	if count, _ := client.Incr(context.Background(), "n").Result(); count > 1 {
		panic("counted twice")
	}
}
