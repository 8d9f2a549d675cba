// A correct client: its requests are idempotent, have a timeout, and are repeated until they succeed.
package main

import (
	"context"
	"fmt"
	"time"

	"github.com/go-redis/redis/v8"
)

func main() {
	client := redis.NewClient(&redis.Options{})
	fmt.Println("set up")
	for _, word := range []string{"one", "two"} {
		answer, err := client.Echo(context.Background(), word).Result()
		for ; err != nil; answer, err = client.Echo(context.Background(), word).Result() {
			time.Sleep(time.Second)
		}
		if answer != word {
			panic("a wrong answer")
		}
	}
}
