// Conformance is the SDK's client for the kit in docs/reference/conformance.md.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"coord.invalid/coord"
)

var group, mode = os.Getenv("COORD_GROUP"), os.Getenv("CONFORMANCE_LOCK")

func main() {
	fmt.Println("supports locks node-list")
	config := coord.ConfigFromEnv()
	config.TokenFile = os.Getenv("COORD_TOKEN_FILE")
	client, err := coord.NewClient(config)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	id := os.Getenv("COORD_MEMBER")
	inner := func(ctx context.Context, _ *coord.Grant) error {
		repeatLock(ctx, client, group, work)
		return nil
	}
	switch mode {
	case "":
		err = client.Run(ctx, coord.Member{Group: group, ID: id}, work)
	case "in-member":
		err = client.Run(ctx, coord.Member{Group: group + "-outer", ID: id}, inner)
	case "in-lock":
		repeatLock(ctx, client, group+"-outer", inner)
	default:
		repeatLock(ctx, client, group, work)
	}
	if err != nil {
		log.Fatal(err)
	}
}

func work(ctx context.Context, grant *coord.Grant) error {
	fmt.Println("start", grant.Term(), time.Now().UnixMilli())
	for ctx.Err() == nil {
		if now := time.Now(); grant.Valid() {
			fmt.Println("job", grant.Term(), now.UnixMilli())
		}
		wait(ctx, 20*time.Millisecond)
	}
	time.Sleep(duration("CONFORMANCE_STOP_MS"))
	fmt.Println("stop", grant.Term(), time.Now().UnixMilli())
	return nil
}

func repeatLock(ctx context.Context, client *coord.Client, name string, work coord.Work) {
	lock := coord.Lock{Name: name, NoWait: mode == "no-wait", Timeout: duration("CONFORMANCE_WAIT_MS")}
	for ctx.Err() == nil {
		call, cancel := context.WithCancel(ctx)
		err := client.WithLock(call, lock, func(ctx context.Context, grant *coord.Grant) error {
			if mode == "cancel" {
				time.AfterFunc(200*time.Millisecond, cancel)
			}
			return work(ctx, grant)
		})
		cancel()
		if err != nil {
			log.Print(err)
		}
		wait(ctx, 100*time.Millisecond)
	}
}

func wait(ctx context.Context, length time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(length):
	}
}

func duration(variable string) time.Duration {
	length, err := time.ParseDuration(os.Getenv(variable) + "ms")
	if err != nil {
		log.Fatal(variable, ": ", err)
	}
	return length
}
