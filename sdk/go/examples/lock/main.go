// Lock holds a lock until you press Enter.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"

	"coord.invalid/coord"
)

func main() {
	noWait := flag.Bool("no-wait", false, "fail unless the lock is free")
	if flag.Parse(); flag.NArg() != 1 {
		log.Fatal("usage: lock [-no-wait] NAME")
	}
	client, err := coord.NewClient(coord.ConfigFromEnv())
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	lock := coord.Lock{Name: flag.Arg(0), Create: true, NoWait: *noWait}
	err = client.WithLock(context.Background(), lock, func(ctx context.Context, grant *coord.Grant) error {
		fmt.Println("locked with term", grant.Term())
		ctx, done := context.WithCancel(ctx)
		go func() {
			defer done()
			os.Stdin.Read(make([]byte, 1))
		}()
		<-ctx.Done()
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
}
