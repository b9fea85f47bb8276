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

func main() {
	stopTime, err := time.ParseDuration(os.Getenv("CONFORMANCE_STOP_MS") + "ms")
	if err != nil {
		log.Fatal("CONFORMANCE_STOP_MS: ", err)
	}
	config := coord.ConfigFromEnv()
	config.TokenFile = os.Getenv("COORD_TOKEN_FILE")
	client, err := coord.NewClient(config)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	member := coord.Member{Group: os.Getenv("COORD_GROUP"), ID: os.Getenv("COORD_MEMBER")}
	err = client.Run(ctx, member, func(ctx context.Context, grant *coord.Grant) error {
		fmt.Println("start", grant.Term(), time.Now().UnixMilli())
		for ctx.Err() == nil {
			if now := time.Now(); grant.Valid() {
				fmt.Println("job", grant.Term(), now.UnixMilli())
			}
			select {
			case <-ctx.Done():
			case <-time.After(20 * time.Millisecond):
			}
		}
		time.Sleep(stopTime)
		fmt.Println("stop", grant.Term(), time.Now().UnixMilli())
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
}
