// Go's drivers, with the pool of database/sql. With a driver and its settings as arguments, it
// behaves like pool.py. Without arguments, it behaves like connect.py.
package main

import (
	"bufio"
	"context"
	"database/sql"
	"fmt"
	"os"
	"strings"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
)

var ctx = context.Background()

func open(driver, text string) *sql.DB {
	if driver == "go-sql-driver" {
		driver = "mysql"
	}
	pool, err := sql.Open(driver, strings.Replace(text, "@", ":"+os.Getenv("PASSWORD")+"@", 1))
	if err != nil {
		panic(err)
	}
	pool.SetMaxIdleConns(9)
	return pool
}

func serve(pool *sql.DB, name string, queries <-chan string) {
	var taken *sql.Conn
	for query := range queries {
		var err error
		answer := "released"
		if taken == nil {
			taken, err = pool.Conn(ctx)
		}
		if err == nil && query != "release" {
			err = taken.QueryRowContext(ctx, query).Scan(&answer)
		}
		if err != nil {
			answer = fmt.Sprintf("error %.300q", err)
		}
		if taken != nil && (err != nil || query == "release") {
			taken.Close()
			taken = nil
		}
		fmt.Println(name, answer)
	}
}

func main() {
	var pool *sql.DB
	if len(os.Args) > 1 {
		pool = open(os.Args[1], os.Args[2])
	}
	queues := map[string]chan string{}
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 1<<24)
	for lines.Scan() {
		name, text, _ := strings.Cut(lines.Text(), " ")
		if pool == nil {
			var answer string
			if err := open(name, text).QueryRow(os.Getenv("QUERY")).Scan(&answer); err != nil {
				answer = fmt.Sprintf("%q", err)
			}
			fmt.Println(answer)
			continue
		}
		if queues[name] == nil {
			queues[name] = make(chan string, 9)
			go serve(pool, name, queues[name])
		}
		queues[name] <- text
	}
}
