// Events does the same as main.py: see test_go_sdk.py.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"coord.invalid/coord"
)

func main() {
	client, err := coord.NewClient(coord.ConfigFromEnv())
	if err != nil {
		log.Fatal(err)
	}
	ctx, group, kind, event := context.Background(), os.Args[1], os.Args[2], os.Args[3]
	lock := coord.Lock{Name: group, Create: true}
	var work coord.Work
	work = func(ctx context.Context, _ *coord.Grant) error {
		fmt.Println("working")
		switch event {
		case "failure":
			os.Stdin.Read(make([]byte, 1))
			if kind == "lock" {
				panic("failed")
			}
			return errors.New("failed")
		case "stuck":
			select {}
		case "nested":
			return client.WithLock(ctx, lock, work)
		case "timeout":
			result := make(chan error)
			go func() { result <- client.WithLock(ctx, coord.Lock{Name: group, Timeout: 2 * time.Second}, work) }()
			return <-result
		}
		<-ctx.Done()
		return nil
	}
	for kind == "member" {
		log.Print(client.Run(ctx, coord.Member{Group: group, ID: "a"}, work))
	}
	lock.Lease, _ = time.ParseDuration(os.Getenv("LEASE"))
	switch err := client.WithLock(ctx, lock, work); {
	case err == nil:
		fmt.Println("result: done")
	case errors.Is(err, coord.ErrLocked):
		fmt.Println("result: locked")
	case errors.Is(err, coord.ErrLost):
		fmt.Println("result: lost")
	default:
		fmt.Println("result:", err)
	}
}
