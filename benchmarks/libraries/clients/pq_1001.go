// After a query was cancelled, the next one on its connection fails with "canceling statement".
package main

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"time"

	_ "github.com/lib/pq"
)

func main() {
	db, _ := sql.Open("postgres", "sslmode=disable")
	db.SetMaxOpenConns(1)
	if err := db.Ping(); err != nil {
		log.Fatal(err)
	}
	fmt.Println("set up")
	ctx, cancel := context.WithTimeout(context.Background(), 500*time.Millisecond)
	defer cancel()
	db.ExecContext(ctx, "select pg_sleep(1)")
	if _, err := db.Exec("select pg_sleep(2)"); err != nil {
		log.Fatal(err)
	}
}
