// Watch prints where a group's requests should go.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"coord.invalid/coord"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: watch GROUP")
	}
	client, err := coord.NewClient(coord.ConfigFromEnv())
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	for primary, err := range client.WatchPrimary(context.Background(), os.Args[1]) {
		switch {
		case err != nil:
			log.Fatal(err)
		case primary.Serving:
			fmt.Println(primary.Member, "serves at", primary.Address, "with term", primary.Term)
		default:
			fmt.Println("nobody serves")
		}
	}
}
